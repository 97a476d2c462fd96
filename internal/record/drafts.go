package record

// Drafts describes speculative decoding on rank 0, in the latest attempt.
type Drafts struct {
	LogitRows     int     `json:"logit_rows"` // the most sequences and drafts in one pass
	Computed      int64   `json:"computed_tokens"`
	Accepted      int64   `json:"accepted_tokens"`
	AcceptedShare float64 `json:"accepted_share"` // of Computed; 0 if there are none
}
