# Greedy replies of the model that the test has trained, on two nodes of two simulated GPUs.
model: tuned
data:
  path: [words.jsonl]
train:
  inference: generate
  precision: f32
  sample:
    tokens: 6
    temperature: 0
  task:
    batch: 2
scaling:
  device: sim
  num_workers: 4
  nodes: 2
