// Package mutate generates mutants of PTX kernels for mutation testing. It expects NVRTC's layout, with one
// instruction per line, and knows neither what a kernel computes nor how it is tested.
//
// A mutant differs from its kernel in one instruction. rules.go defines the mutations and excludes those that
// cannot affect the result. Start with [Read].
package mutate
