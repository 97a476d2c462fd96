# A small Qwen2 model on simulated GPUs. Ranks and nodes are left to render's defaults.
model: qwen
data:
  path: [text.jsonl]
  format: jsonl
  holdout: 0.1
  sequence_length: 32
  tokenizer: train
  vocab_size: 288
train:
  steps: 3
  batch: 8
  lr: 3e-3
  baseline: none
scaling:
  device: sim
  sharding:
    strategy: full_shard
  nccl:
    require: efa
