# LoRA for Qwen2.5-7B-Instruct on a file of chats, on two nodes of four GPUs.
# For the 32B model, change only its name. For 72B, also set train.lora.base to int8 or nf4.
model: Qwen/Qwen2.5-7B-Instruct
data:
  path: [chats.jsonl]
  sequence_length: 2048
train:
  lora:
    rank: 16
    alpha: 32
    targets: [all-linear]
  epochs: 2
  batch: 8
  precision: bf16
  lr: 2e-4
  warmup: 10
  export: bf16
  baseline: none
scaling:
  num_workers: 8
  nodes: 2
  device: cuda
  sharding: {strategy: auto}
