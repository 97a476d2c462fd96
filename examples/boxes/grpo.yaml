# Teaches the adapter of warm.yaml to follow an item from box to box, from rewards alone. docs/guides/agents.md explains it.
model: runs/boxes-warm/adapter
run: {name: boxes}
data:
  path: [boxes-train.jsonl] # from examples/boxes/boxes.py
  holdout: 0.15
  sequence_length: 768
train:
  objective: grpo
  grpo:
    environment_factory: examples/boxes/boxes.py:Boxes
    rewards: ["examples/boxes/boxes.py:right_item"]
    prompts_per_step: 4
    num_generations: 8
    max_prompt_length: 80
    max_completion_length: 192
  lora: {rank: 16, alpha: 32, merge: false}
  steps: 30
  lr: 2e-4
  warmup: 0
  schedule: constant
  optimizer: {beta2: 0.999, weight_decay: 0}
  eval_first: true
  eval_every: 0
  sample: {held_out: 4}
