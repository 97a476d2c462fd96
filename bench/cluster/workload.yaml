# The benchmark of AWS's Ray Train example for two g6.12xlarge nodes.
model: qwen2.5-1.5b
data:
  path: [random]
  sequence_length: 128
train:
  steps: 20
  precision: bf16
  lr: 2e-5
  schedule: constant
  weights: fresh
  export: bf16
  baseline: none
scaling:
  device: cuda
  num_workers: 8
  nodes: 2
  sharding:
    strategy: auto
    reduce_dtype: bf16
run:
  checkpoint:
    every: "off"
  processes:
    start_within: 3m
