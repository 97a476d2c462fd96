// Package hf reads and writes models in the directory layout of Hugging
// Face transformers: config.json, model.safetensors (or shards with an index),
// and the tokenizer and generation files.
//
// [OpenWeights] validates weights against a model.Config and reads them as
// float32. [WriteHuggingFace] writes a directory atomically, and
// [StreamHuggingFace] sends the same files to any destination.
//
// The package treats every file as untrusted. It must not know training, data
// or devices.
package hf
