# The job of deploy eval, for the result of agent.yaml.
model: trained/adapter
data: {path: [test-tasks.jsonl]}
train:
  inference: task
  task: {max_new_tokens: 80}
  lora: {base_model: trained/warm/model}
  grpo: {environment_factory: "agent/counter.py:Counter"}
scaling: {device: cpu, threads: 1, num_workers: 2, nodes: 2}
