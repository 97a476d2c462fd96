package record

// Auto holds the settings that gofsdp chose for an attempt: those that strategy: auto
// leaves open or, with a fixed strategy, the head chunks and overlap that memory allows.
type Auto struct {
	Mesh     string            `json:"mesh"`     // for which they were chosen
	Settings map[string]string `json:"settings"` // by configuration key

	Hardware             string   `json:"hardware"` // the profile's name
	AssumedRates         []string `json:"assumed_rates,omitempty"`
	PredictedStepSeconds float64  `json:"predicted_step_seconds"`
	FromCheckpoint       bool     `json:"from_checkpoint,omitempty"` // kept from the attempt that saved it
}
