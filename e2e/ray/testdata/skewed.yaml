# LoRA on chats of very different lengths, two for each of eight simulated GPUs.
model: trained/skewed-base/model
data:
  path: [skewed.jsonl]
  chat_template: agent/template.jinja
  allow: [template_mismatch] # the trained tokenizer has no ChatML tokens
  holdout: 0
  sequence_length: 128
  share_prefixes: true
train:
  steps: 3
  precision: f32
  batch: 8
  max_examples_per_step: 16
  lr: 1e-2
  baseline: none
  lora:
    rank: 4
scaling:
  device: sim
  num_workers: 8
  nodes: 2
  sharding:
    reduce_dtype: f32
