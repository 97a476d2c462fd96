title: Time to first step, tiny model
compared: >
  gofsdp train, torchrun and Ray Train, each training a model of 3 million parameters on two ranks of one
  machine.
counted: >
  Time from starting the command until it reports its first optimizer step. Only the page cache is warm; Ray's
  time includes starting a local cluster.
fair: >
  Each program starts its processes, connects two ranks, shards the model and trains one step. gofsdp also
  reads text and trains a tokenizer, while the others use random tokens.
rounds: 5
work:
  kind: startup
  ranks: 2
sides:
  - name: gofsdp
    command:
      - gofsdp
      - train
      - quickstart
      - --set=data.path=launcher
      - --set=data.holdout=0.1
      - --set=data.vocab_size=512
      - --set=data.sequence_length=128
      - --set=data.cache_dir={scratch}/cache
      - --set=train.steps=1
      - --set=train.batch=4
      - --set=train.warmup=0
      - --set=train.eval_every=0
      - --set=train.baseline=none
      - --set=train.sample.prompts=
      - --set=run.storage_path={scratch}/runs
    marker: ^step 1/1
  - name: torchrun
    command: [python, -m, torch.distributed.run, --standalone, --nproc-per-node=2, bench/peers/startup.py]
    marker: first step done
  - name: Ray Train
    command: [python, bench/peers/ray_startup.py]
    marker: first step done
ratios:
  - of: gofsdp
    against: torchrun
    by: speed
  - of: gofsdp
    against: Ray Train
    by: speed
