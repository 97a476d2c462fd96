# Supervised training on video files, on one CPU rank per node. The test writes the model, the rows and the clips.
model: ./watcher
data:
  path: [clips.jsonl]
  holdout: 0
  sequence_length: 192
train:
  steps: 3
  batch: 4
  lr: 1e-3
  warmup: 0
  precision: f32
  baseline: none
scaling:
  device: cpu
  threads: 1
  num_workers: 2
  nodes: 2
