title: Collectives of two ranks on one machine
compared: >
  gofsdp's shared-memory collectives against gloo, which FSDP2 uses on CPUs, on fp32 tensors of 1 to 256 MB;
  and against a plain copy of the bytes that each rank reads from its peer.
counted: >
  Time from the arrival of both ranks until the slower one finishes, after warmup. Ratios pair the medians of
  the same round. Utilization is the copy's time over the collective's, measured alternately by the same
  processes.
fair: >
  Both programs use two single-threaded processes and the same tensors. Sizes are of the full tensor. The copy
  uses buffers larger than the caches, so small collectives can beat it. A reduction makes three memory
  accesses where the copy makes two, which caps a large reduce-scatter at 2/3 and an all-reduce at 4/5.
rounds: 5
work:
  kind: collectives
  ranks: 2
  threads: 1
  warm: 2
  timed: 7
  sizes: [1, 4, 16, 64, 256]
sides:
  - name: gofsdp
    command: [gofsdp, bench, side]
  - name: gloo
    command: [python, bench/peers/collectives.py]
ratios:
  - of: gofsdp/all-gather *
    against: gloo/all-gather *
    by: speed
    firm: 2
    aim: 3
  - of: gofsdp/reduce-scatter *
    against: gloo/reduce-scatter *
    by: speed
    firm: 2
    aim: 3
  - of: gofsdp/all-reduce *
    against: gloo/all-reduce *
    by: speed
    firm: 2
    aim: 3
  - of: gofsdp/broadcast *
    against: gloo/broadcast *
    by: speed
    firm: 2
    aim: 3
  - of: gofsdp/barrier
    against: gloo/barrier
    by: speed
shares:
  - of: gofsdp/*
    firm: 0.7
    aim: 0.85
