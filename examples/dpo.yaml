# Teaches SmolLM2 to prefer the right intent of a bank customer's question to a wrong one.
# docs/guides/dpo.md explains it, and shows how to build the pairs.
# Data: BANKING77 by PolyAI (Casanueva et al., 2020), CC BY 4.0.
model: HuggingFaceTB/SmolLM2-135M-Instruct
data:
  path: [.cache/banking77/preferences-train.jsonl]
  max_bytes: 300000 # about 960 pairs
  holdout: 0.1
  sequence_length: 288 # about 9 pairs
  share_prefixes: true
train:
  objective: dpo
  dpo: {beta: 0.1}
  epochs: 1
  batch: 1
  warmup: 0
  lr: 2e-5
  schedule: linear
  optimizer: {beta2: 0.999, weight_decay: 0}
  eval_every: 50
  eval_packs: 8
  baseline: none
