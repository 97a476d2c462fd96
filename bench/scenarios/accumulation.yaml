title: Gradient accumulation, 98 M in fp32
compared: >
  An optimizer step of four micro-batches against a step of one, both with full_shard.
counted: >
  Tokens per second over both ranks. Cases are interleaved within one run, after one warmup step.
fair: >
  Both cases use the same program and weights. Accumulation amortizes the optimizer update; every micro-batch
  still runs the same collectives.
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
    - {name: one, strategy: full_shard, micro_batches: 1}
    - {name: four, strategy: full_shard, micro_batches: 4}
sides:
  - name: gofsdp
    command: [gofsdp, bench, side]
ratios:
  - of: gofsdp/four
    against: gofsdp/one
    by: speed
    firm: 0.97
    why: A micro-batch may take at most 3 % longer.
shares:
  - of: gofsdp/*
