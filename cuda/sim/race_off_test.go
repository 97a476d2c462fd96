//go:build sim && cgo && linux && !race

package sim_test

// raceDetector reports whether the race detector is enabled.
const raceDetector = false
