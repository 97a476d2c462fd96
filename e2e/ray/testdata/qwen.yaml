# A small Qwen2 model on two nodes of four simulated GPUs.
model: qwen
data:
  path: [text.jsonl]
  format: jsonl
  holdout: 0.1
  sequence_length: 32
  tokenizer: train
  vocab_size: 320
train:
  steps: 3
  precision: f32
  batch: 8
  lr: 1e-3
  baseline: none
scaling:
  device: sim
  num_workers: 8
  nodes: 2
  sharding:
    reduce_dtype: f32
    strategy: full_shard
