# The quickstart where Go is not installed: the same model, sharded over two ranks,
# learns to tell short stories from generated text.
model: tiny
data:
  path: ["builtin:stories"]
  holdout: 0.12
  sequence_length: 128
  whole_rows: false
  tokenizer: train
  vocab_size: 600
train:
  steps: 120
  batch: 8
  lr: 2e-3
  min_lr: 2e-4
  warmup: 15
  eval_first: false
  export_best: false
  eval_every: 0
  baseline: beat
  sample:
    prompts: ["Once upon a time"]
    tokens: 64
    temperature: 0.5
scaling:
  device: cpu
  num_workers: 2
  sharding:
    strategy: full_shard
run:
  storage_path: runs
