package record

// CheckpointTimes are the seconds that an attempt spent on checkpoints.
type CheckpointTimes struct {
	Verify float64 `json:"verify,omitempty"` // checking the resumed checkpoint, in the launcher
	Save   float64 `json:"save,omitempty"`   // from the start of the last save to its commit
	Pause  float64 `json:"pause,omitempty"`  // the part of Save in which training waited
}

// FailedSave is a checkpoint that could not be written or committed.
type FailedSave struct {
	Step   int    `json:"step"`
	Reason string `json:"reason"`
}
