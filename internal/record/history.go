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
