title: Sharding strategies on two ranks, 98 M in fp32
compared: >
  An optimizer step under each single-node sharding strategy against no_shard (DDP).
counted: >
  Tokens per second over both ranks, with ratios paired by step. Cases are interleaved within one run, after
  one warmup step.
fair: >
  All cases use the same program, weights and tokens. The benchmark shows how well the extra communication
  overlaps with compute.
rounds: 5
work:
  kind: steps
  model: bench-98m
  precision: f32
  length: 512
  sequences: 2
  ranks: 2
  threads: 1
  warm: 1
  timed: 2
  cases:
    - {name: no_shard, strategy: no_shard}
    - {name: shard_optimizer, strategy: shard_optimizer}
    - {name: shard_grad_op, strategy: shard_grad_op}
    - {name: full_shard, strategy: full_shard}
sides:
  - name: gofsdp
    command: [gofsdp, bench, side]
ratios:
  - of: gofsdp/*
    against: gofsdp/no_shard
    by: speed
    firm: 0.95
    why: Within 5 %.
shares:
  - of: gofsdp/*
