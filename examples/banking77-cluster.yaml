# The job of banking77.yaml for Qwen2.5-1.5B on two nodes of four GPUs.
# Paths are relative to the --working-dir of gofsdp submit.
# Data: BANKING77 by PolyAI (Casanueva et al., 2020), CC BY 4.0.
model: Qwen/Qwen2.5-1.5B
data:
  path: [train.csv]
  template:
    prompt: "{{ text }}\nIntent:"
    completion: " {{ category | replace('_', ' ') }}"
    chat: false
  sequence_length: 256
  holdout: 0
train:
  epochs: 2
  batch: 8
  precision: bf16
  lr: 3e-5
  warmup: 10
  schedule: linear
  optimizer: {beta2: 0.999, weight_decay: 0}
  export: bf16
  baseline: none
  task:
    path: [test.csv]
    batch: 64
scaling:
  num_workers: 8
  nodes: 2
  device: cuda
  sharding: {strategy: auto, reduce_dtype: bf16}
  nccl: {require: efa}
