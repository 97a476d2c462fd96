//go:build race

package launcher

// slowness scales the tests' timeouts, because the race detector slows down process start-up.
const slowness = 2
