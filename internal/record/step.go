package record

// StepReport is one optimizer step as it went.
type StepReport struct {
	Step, Steps int     // steps done, counting this one, and of the whole run
	Loss        float64 // nats per valid target or, with DPO, per pair; before the update
	Norm        float64 // of the gradient, before clipping
	LR          float64
	Tokens      int64 // positions in this step, masked ones included; a shared prefix counts once per sequence, and padding not with MaxExamplesPerStep
	Targets     int   // valid targets of this step
	Seconds     float64
	Examples    int         // chats or pairs of this step; 0 for plain text
	FLOPs       float64     // model FLOPs of this step
	Rewards     PairRewards `json:",omitzero"` // DPO's Metrics as a struct
	// With GRPO, Examples and Targets count completions and their tokens, Tokens adds a prompt for each,
	// and FLOPs leaves out generation.
	// Metrics has the objective's own metrics before the update, under TRL's names and without those that
	// are undefined. It is nil if the objective has none, like sft.
	Metrics Metrics `json:",omitzero"`
	// RewardInputs is set with GRPO. On rank 0 it describes one completion as each reward function
	// received it, by the function's name. The wording may change.
	RewardInputs map[string]string `json:"-"`
	// Groups has, on rank 0 of a GRPO run, some of the groups that the step trained on. It is nil if none was chosen.
	Groups []CompletionGroup `json:",omitzero"`
	// Agent describes the requests of the episode function so far, on all ranks. It is zero without one.
	Agent Agent `json:"-"`
}

// PairRewards are means over preference pairs. An answer's reward is beta times its log-probability
// less that under the reference model or, with SimPO and ORPO, beta times its log-probability per token.
type PairRewards struct {
	Pairs                          int // 0 unless the objective is DPO
	Chosen, Rejected               float64
	Accuracy                       float64 // share of the pairs whose chosen answer has the higher reward
	ChosenLogProb, RejectedLogProb float64
	ChosenTokens                   float64 // length of the chosen answer
}
