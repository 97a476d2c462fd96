package floats

// Rounding is the setting of train.export_rounding, and what its auto depends on.
type Rounding struct {
	Setting   string // auto or empty, nearest or stochastic
	Merged    bool   // the weights are a base plus an adapter
	Fresh     bool   // training began with random weights
	Precision string // of training
}

// Stochastic reports whether a bf16 export is rounded stochastically. auto rounds to nearest where
// that loses nothing: fresh weights never lay on the bf16 grid, and full fine-tuning in bf16 was
// trained and evaluated on rounded weights.
func (r Rounding) Stochastic() bool {
	if r.Setting == "nearest" || r.Setting == "stochastic" {
		return r.Setting == "stochastic"
	}
	return r.Merged || !r.Fresh && r.Precision != "bf16"
}
