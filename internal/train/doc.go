// Package train runs one rank's training loop: learning rate schedule, gradient
// accumulation, evaluation, text generation and metrics.
//
// The caller supplies the device and communicators, and package fsdp lays out the
// step. To run a complete job from a configuration, use package runner.
//
// [Check] prepares a [Run], [Run.Start] loads its weights, and [Run.Train] trains it.
package train
