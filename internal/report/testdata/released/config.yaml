model: tiny  # quickstart:3

data:
  path: [gosource]  # quickstart:5
  format: text
  text_key: text
  include: []
  max_bytes: 200000  # --set
  holdout: 0.03  # --set
  seed: 0
  sequence_length: 32  # --set
  tokenizer: train  # quickstart:9
  vocab_size: 300  # --set
  cache_dir: ""

train:
  steps: 12  # --set
  epochs: 1
  batch: 2  # --set
  micro_batch: 0
  precision: f32
  recompute: none
  head_rows: 0
  lr: 0.001  # --set
  min_lr: 0.001  # quickstart:15
  schedule: cosine
  warmup: 2  # --set
  decay_steps: 0
  clip: 1.0

  optimizer:
    beta1: 0.9
    beta2: 0.95
    eps: 1.0e-08
    weight_decay: 0.1
    stochastic_rounding: false
  weights: auto
  seed: 0
  eval_every: 4  # --set
  eval_packs: 16  # quickstart:18
  export: f32
  baseline: show  # --set

  sample:
    prompts: []  # --set
    tokens: 70  # quickstart:25
    temperature: 0.5  # quickstart:26
    top_p: 0.9  # quickstart:27

scaling:
  num_workers: 2  # quickstart:30
  nodes: 1

  sharding:
    mesh: ""
    strategy: full_shard  # quickstart:32
    reshard_after_forward: true
    prefetch: 1
    offload: none
    reduce_each_micro_batch: true
  device: cpu  # quickstart:29
  graphs: auto

  nccl:
    require: any
  transport: auto
  threads: 0
  bind_cores: true
  isa: auto

run:
  name: released  # --set
  storage_path: runs  # quickstart:34
  trace: ""

  processes:
    deadline: 2m  # --set
    start_within: 10m
