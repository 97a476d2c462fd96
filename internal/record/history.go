package record

// Instability is a range of steps in which training had damaged the model.
type Instability struct {
	// Kind is "loss_exploded", "chosen_collapsed" (DPO) or "not_finite", which ends a run.
	Kind          string `json:"kind"`
	Step          int    `json:"step"`                     // after which it began
	RecoveredStep int    `json:"recovered_step,omitempty"` // after which it was over; 0 if it lasted
	// From and To are the normal loss and the one at detection, in nats per token. With DPO they
	// are those of the chosen answers.
	From float64 `json:"from,omitempty"`
	To   float64 `json:"to,omitempty"`
}

// Stage is earlier training of a run's weights, as its model card describes it.
type Stage struct {
	Data     string            `json:"data"`               // Markdown
	Datasets []string          `json:"datasets,omitempty"` // on the Hub
	Settings map[string]string `json:"settings"`
	Results  []string          `json:"results"` // lines of Markdown

	// ResumedStep is the step of the checkpoint from which the next stage continued, or 0 if
	// that started from an export. NewData says that it continued on other data, and
	// NewDataLoss is the checkpoint's held-out loss on that, with train.eval_first.
	ResumedStep int            `json:"resumed_step,omitempty"`
	NewData     bool           `json:"new_data,omitempty"`
	NewDataLoss Value[float64] `json:"new_data_loss,omitzero"`
}

// History says how the prompts of earlier stages have limited the scores of a run.
type History struct {
	Missing bool `json:"missing,omitempty"` // the prompts of a stage are not known
	// HeldOutRows and TaskRows are not scored, because an earlier stage has trained on their prompts.
	HeldOutRows int `json:"held_out_rows,omitempty"`
	TaskRows    int `json:"task_rows,omitempty"`
	// Keys are the hashes that found them, with which a resumed run leaves out the same rows.
	Keys []string `json:"keys,omitempty"`
}

// LossCheck has what a verdict needs to know of a run's losses, which are in nats per token.
type LossCheck struct {
	Before float64 `json:"before,omitempty"` // on all held-out data; 0 if that was not evaluated
	Spike  float64 `json:"spike,omitempty"`  // the highest training loss, if that was far above the first
	// AnswerTokens is the mean length of the held-out answers, or 0 if they are free text. Guessed says that no step predicted them.
	AnswerTokens float64 `json:"answer_tokens,omitempty"`
	Guessed      bool    `json:"guessed,omitempty"`
	// ClassEntropy is the loss per answer of guessing by the frequencies of the classes, or 0 without classes.
	ClassEntropy float64 `json:"class_entropy,omitempty"`
	// PairAccuracyBefore is the only field of a run on preference pairs. With a reference model it is 0, since all pairs tie.
	PairAccuracyBefore float64 `json:"pair_accuracy_before,omitempty"`
}
