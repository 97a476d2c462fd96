package ptx

// product is an SSE version of productGo with identical rounding. productGo took half of the time of a
// simulated attention kernel.
//
//go:noescape
func product(x *fragments, k int)
