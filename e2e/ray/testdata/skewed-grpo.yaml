# One rollout of GRPO with fewer groups per step than simulated GPUs, so that completions move between nodes.
model: trained/skewed-base/model
data:
  path: [skewed.jsonl]
  chat_template: agent/template.jinja
  allow: [template_mismatch] # the trained tokenizer has no ChatML tokens
  holdout: 0
  sequence_length: 64
train:
  objective: grpo
  steps: 3
  precision: f32
  lr: 1e-2
  warmup: 0
  lora:
    rank: 4
  grpo:
    rewards: ["pattern:[a-e]"]
    prompts_per_step: 2
    updates_per_rollout: 3
    max_completion_length: 4
scaling:
  device: sim
  num_workers: 8
  nodes: 2
  sharding:
    reduce_dtype: f32
