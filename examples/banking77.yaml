# Fine-tunes SmolLM2 to name the intent of a bank customer's question.
# Run it with "make finetune"; examples/README.md explains it.
# Data: BANKING77 by PolyAI (Casanueva et al., 2020), CC BY 4.0.
model: HuggingFaceTB/SmolLM2-135M-Instruct
data:
  path: [.cache/banking77/train.csv]
  template:
    prompt: "{{ text }}\nIntent:"
    completion: " {{ category | replace('_', ' ') }}"
    chat: false
  sequence_length: 176 # about 8 rows
  share_prefixes: true
  holdout: 0
train:
  steps: 168
  batch: 2
  lr: 3e-4
  warmup: 10
  schedule: linear
  optimizer: {beta2: 0.999, weight_decay: 0}
  baseline: none
  task:
    path: [.cache/banking77/test.csv]
    batch: 32
scaling:
  num_workers: 2
  sharding: {strategy: auto}
