title: Weak scaling from one rank to two, 98 M in fp32
compared: >
  An optimizer step on two sharded single-threaded ranks against one rank with the other core idle.
counted: >
  Tokens per second over all ranks; two ranks train on twice the tokens. Cases are interleaved within one run,
  after one warmup step.
fair: >
  Each rank has its own core and the same micro-batch. The single rank may get more cache, memory bandwidth
  and clock speed; this is not corrected for.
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
    - {name: one rank, ranks: 1, strategy: full_shard}
    - {name: two ranks, ranks: 2, strategy: full_shard}
sides:
  - name: gofsdp
    command: [gofsdp, bench, side]
ratios:
  - of: gofsdp/two ranks
    against: gofsdp/one rank
    by: speed
    firm: 1.85
    aim: 1.95
shares:
  - of: gofsdp/*
