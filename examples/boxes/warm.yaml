# Teaches SmolLM2 the form of a call, as the start of grpo.yaml. docs/guides/agents.md explains both.
model: HuggingFaceTB/SmolLM2-135M-Instruct
run: {name: boxes-warm}
data:
  path: [boxes-warm.jsonl] # from examples/boxes/boxes.py
  chat_template: examples/tools/template.jinja
  holdout: 0
  sequence_length: 512
  share_prefixes: false
train:
  lora: {rank: 16, alpha: 32, merge: false}
  batch: 1
  steps: 12
  lr: 2e-3
  warmup: 0
  schedule: constant
  optimizer: {weight_decay: 0}
