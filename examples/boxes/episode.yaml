# grpo.yaml with the agent's own loop in place of the environment. docs/guides/episodes.md explains it.
model: runs/boxes-warm/adapter
run: {name: boxes-agent}
data:
  path: [boxes-train.jsonl] # from examples/boxes/boxes.py
  holdout: 0.15
  sequence_length: 768
train:
  objective: grpo
  grpo:
    episode: examples/boxes/agent.py:play
    reward_files: [examples/boxes/boxes.py]
    reward_packages: [openai]
    prompts_per_step: 4
    num_generations: 8
    max_prompt_length: 272
    max_completion_length: 48
  lora: {rank: 16, alpha: 32, merge: false}
  steps: 30
  lr: 2e-4
  warmup: 0
  schedule: constant
  optimizer: {beta2: 0.999, weight_decay: 0}
  eval_first: true
  eval_every: 0
  sample: {held_out: 4}
