// Package e2e tests and benchmarks the built gofsdp programs on a real Ray cluster
// whose nodes share no files or network interfaces. Run it as root with
// make e2e-ray or make bench-ray; without their variables, everything is skipped.
package e2e
