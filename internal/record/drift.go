package record

// Drift is how much less likely training has made the base's own replies to general prompts.
type Drift struct {
	Reference DriftReference `json:"reference,omitzero"` // absent from records of v0.8.0

	Prompts int `json:"prompts"`
	Tokens  int `json:"tokens"` // of the replies that both models have scored
	// Shortened says that the time limit left out prompts or tokens.
	Shortened bool `json:"shortened,omitempty"`

	PerToken   LossRise `json:"per_token"`
	FirstToken LossRise `json:"first_token"`

	// ThinkingBefore counts the prompts on which the base starts to think, and ThinkingAfter those
	// of them on which the tuned model does. ThinkingUntested counts those for which there was no time.
	ThinkingBefore   int `json:"thinking_before"`
	ThinkingAfter    int `json:"thinking_after"`
	ThinkingUntested int `json:"thinking_untested,omitempty"`

	MostChanged ChangedReply `json:"most_changed"`
	Warning     string       `json:"warning,omitempty"` // each further line is a remedy
}

// DriftReference is the base whose replies a Drift is measured on, and which data.replay trains on.
type DriftReference struct {
	Name          string `json:"name"`                     // a directory, a Hub name or a URI
	WeightsDigest string `json:"weights_digest,omitempty"` // as in Model; empty if it is unknown
	Quantization  string `json:"quantization,omitempty"`   // "nf4" or "int8"
}

// LossRise is the tuned model's loss minus the base's, in nats.
type LossRise struct {
	Mean     float64    `json:"mean"`
	Interval [2]float64 `json:"interval"` // 95%, paired by prompt
}

// ChangedReply is a prompt with its greedy replies before and after training.
type ChangedReply struct {
	Prompt string `json:"prompt"`
	Base   Reply  `json:"base"`
	Tuned  Reply  `json:"tuned"`
}
