# QLoRA for a mixture of experts, Qwen3-30B-A3B, on a file of chats, on two nodes of four GPUs.
# For Qwen/Qwen3.5-35B-A3B, change only the name.
model: Qwen/Qwen3-30B-A3B
data:
  path: [chats.jsonl]
  sequence_length: 2048
train:
  lora:
    rank: 16 # each of a token's 8 experts gets rank 2
    alpha: 32
    targets: [all-linear]
    base: nf4 # full (bf16) also fits, as a pipeline, and is predicted to be only a little slower
  epochs: 2
  batch: 32 # 8,192 tokens per GPU, because a micro-batch of any size reads all experts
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
