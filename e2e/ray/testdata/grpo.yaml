# GRPO with a Python reward, on one CPU rank per node. The test writes the model, the prompts and the wheel.
model: ./policy
data:
  path: [prompts.jsonl]
  holdout: 0.25
  sequence_length: 64
train:
  objective: grpo
  steps: 20
  lr: 1e-2
  warmup: 0
  grpo:
    rewards: [rewards/tokens.py:low_ids, length]
    reward_packages: [dist/mean-1.0-py3-none-any.whl]
    prompts_per_step: 4
    max_completion_length: 4
scaling:
  device: cpu
  threads: 1
  num_workers: 2
  nodes: 2
