title: Activation checkpointing, 98 M in fp32
compared: >
  An optimizer step with per-block activation checkpointing against one that keeps all activations.
counted: >
  Tokens per second over both ranks. Cases are interleaved within one run, after one warmup step. Recomputed
  FLOPs do not count toward MFU. Memory is the peak RSS of a rank.
fair: >
  Both cases use the same program, weights and tokens, and give bitwise identical results on CPUs.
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
    - {name: none, strategy: full_shard, recompute: none}
    - {name: block, strategy: full_shard, recompute: block}
sides:
  - name: gofsdp
    command: [gofsdp, bench, side]
ratios:
  - of: gofsdp/block
    against: gofsdp/none
    by: speed
    firm: 0.775
    why: >
      A token takes 615 MFLOP, of which the head has 147. The blocks' forward is a third of the rest, 156:
      25.3 % more. With 3 % on top the step may take 1.253 × 1.03 = 1.29 times as long, which is 0.775 of the speed.
  - of: gofsdp/block
    against: gofsdp/none
    by: memory
shares:
  - of: gofsdp/none
  - of: gofsdp/block
    why: Recomputed FLOPs are not counted.
