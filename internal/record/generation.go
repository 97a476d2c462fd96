package record

// Generation counts the work of generation on rank 0, in the latest attempt.
type Generation struct {
	Sequences  int   `json:"sequences"`   // the most at once
	PoolTokens int   `json:"pool_tokens"` // that their KV caches hold together
	Passes     int64 `json:"passes"`
	Tokens     int64 `json:"reply_tokens"`      // sampled or observed, and then computed
	Recomputed int64 `json:"recomputed_tokens"` // after evictions, and by episodes that lost their slot
	Evictions  int64 `json:"evictions"`
}
