//go:build !race

package launcher

// slowness scales the tests' timeouts. It is 1 without the race detector.
const slowness = 1
