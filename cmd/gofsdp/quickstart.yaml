# The run of "make train": a model of 3 million parameters, sharded over two ranks,
# learns Go from the standard library of the Go that built it.
model: tiny
data:
  path: [gosource]
  max_bytes: 10_000_000
  holdout: 0.02
  sequence_length: 256
  whole_rows: false
  tokenizer: train
  vocab_size: 4096
train:
  steps: 200
  batch: 16
  lr: 6e-3
  min_lr: 1e-3
  warmup: 20
  eval_every: 100
  eval_packs: 16
  eval_first: false
  export_best: false
  baseline: beat
  sample:
    prompts:
      - "// Copyright 2024 The Go"
      - "func (r *Reader) Read(p []byte) (n int, err error) {\n"
      - "type Reader struct {\n"
    tokens: 70
    temperature: 0.5
    top_p: 0.9
scaling:
  device: cpu
  num_workers: 2
  sharding:
    strategy: full_shard
run:
  storage_path: runs
