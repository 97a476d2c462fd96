// Package scenario benchmarks programs that do the same work against each other.
//
// A scenario file defines the workload and its sides: the programs under test.
// Each side is a command that reads a [Task] and writes a [Sample]; gofsdp is run
// like any other. Sides run once per round, and ratios are paired within a round
// to cancel machine noise.
package scenario
