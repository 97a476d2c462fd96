//go:build sim && cgo && linux

package nccl

// SkipWarmUp makes Bind leave out the point-to-point connections, like a rank that stops before them.
func (c *Comm) SkipWarmUp() { c.connected = []int{-1, 0, 1} }
