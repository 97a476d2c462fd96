// Package slurm runs the GPU guide's batch script under a real Slurm, on one isolated node.
// Run it with make e2e-slurm.
package slurm
