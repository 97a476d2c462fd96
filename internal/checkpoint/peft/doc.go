// Package peft reads and writes LoRA adapters in the format of Hugging Face's PEFT,
// finds their base models, and merges them into those.
//
// An adapter is a directory with adapter_config.json and adapter_model.safetensors, and
// optionally tokenizer files. The package treats every file as untrusted, and rejects
// whatever it would compute differently from PEFT. It must not know training, devices or
// the network.
package peft
