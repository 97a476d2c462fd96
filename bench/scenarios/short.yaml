title: Smoke test of the harness, tiny model
compared: >
  gofsdp against itself.
counted: >
  Step time. There is no threshold, because the runs are too short to measure speed.
fair: >
  Both sides do the same work, so their losses must match.
rounds: 2
work:
  kind: steps
  model: tiny
  precision: f32
  length: 64
  sequences: 1
  ranks: 2
  threads: 1
  warm: 1
  timed: 2
  cases:
    - {name: no_shard, strategy: no_shard}
    - {name: full_shard, strategy: full_shard}
sides:
  - name: one
    command: [gofsdp, bench, side]
  - name: another
    command: [gofsdp, bench, side]
ratios:
  - of: one/*
    against: another/*
    by: speed
  - of: one/*
    against: another/*
    by: memory
  - of: one/full_shard
    against: one/no_shard
    by: speed
shares:
  - of: one/*
  - of: another/*
agree: 1e-6
