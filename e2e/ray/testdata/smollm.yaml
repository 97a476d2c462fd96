model: HuggingFaceTB/SmolLM2-135M-Instruct
data:
  path: [text.jsonl]
  format: jsonl
  holdout: 0.1
  sequence_length: 64
train:
  steps: 4
  batch: 4
  lr: 5e-5
  baseline: none
scaling:
  device: cpu
  num_workers: 2
  nodes: 2
  threads: 1
