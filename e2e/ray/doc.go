// Package e2e tests the built gofsdp programs on a real Ray cluster
// whose nodes share no files or network interfaces. Run it as root with
// make e2e-ray; without its variables, everything is skipped.
package e2e
