# The workload of bench/peers/tiny.py, with one rank on each of two nodes.
model: tiny
data:
  path: [random]
  sequence_length: 128
train:
  steps: 1
  batch: 4
  baseline: none
scaling:
  device: cpu
  num_workers: 2
  nodes: 2
  threads: 1
