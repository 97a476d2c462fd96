# GRPO with an environment, on one CPU rank per node. The test writes the model and the rows.
model: trained/warm/model
data: {path: [tasks.jsonl], validation: [test-tasks.jsonl], sequence_length: 128}
train:
  objective: grpo
  steps: 2
  lr: 1e-4
  lora: {rank: 2, merge: false}
  grpo:
    environment_factory: agent/counter.py:Counter
    prompts_per_step: 2
    num_generations: 4
    max_completion_length: 80
scaling: {device: cpu, threads: 1, num_workers: 2, nodes: 2}
