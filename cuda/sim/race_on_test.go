//go:build sim && cgo && linux && race

package sim_test

// raceDetector reports whether the race detector is enabled. It would report a test's deliberately missing
// wait.
const raceDetector = true
