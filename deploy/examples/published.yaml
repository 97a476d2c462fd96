# The workload of AWS's Ray Train example: Qwen2.5-1.5B on random tokens, sharded
# over 8 GPUs on two nodes. It checks the infrastructure; the weights are of no use.
#
# published.rayjob.yaml is the output of:
#   gofsdp deploy render published.yaml
model: Qwen/Qwen2.5-1.5B
data:
  path: [random]
  sequence_length: 128
train:
  steps: 5
  batch: 8 # one sequence per rank
  precision: bf16
  lr: 2e-5
  schedule: constant
  clip: 0
  export: bf16
scaling:
  device: cuda
  num_workers: 8
  nodes: 2
  sharding:
    strategy: auto
    reduce_dtype: bf16
  nccl:
    require: efa
