title: Training step of 98 M in bf16
compared: >
  One optimizer step of gofsdp against PyTorch FSDP2 (fully_shard over gloo), both stock eager and tuned with
  torch.compile. Model: 98 M, Qwen2 shape, hidden size 768, 12 layers. Two single-threaded ranks, fully
  sharded.
counted: >
  The slowest rank's time for forward, backward, gradient reduction, clipping and AdamW, after compilation and
  one warmup step. Ratios pair the medians of the same round. MFU uses the peak measured just before and
  after. Memory is a rank's peak RSS after the first step.
fair: >
  All programs use the same weights, tokens, gradient clipping, threads and processes, and run interleaved.
  Their losses must match at every step. All compute in bf16 with fp32 master weights and gradient reduction.
  Tuning (bench/peers/tuned.py) enables MKL's fast fp32 GEMM on non-Intel CPUs and makes the allocator keep
  freed memory.
rounds: 5
work:
  kind: steps
  model: bench-98m
  precision: bf16
  length: 512
  sequences: 2
  ranks: 2
  threads: 1
  warm: 1
  timed: 2
  cases:
    - name: full_shard
      strategy: full_shard
sides:
  - name: gofsdp
    command: [gofsdp, bench, side]
  - name: FSDP2 eager
    command: [python, bench/peers/fsdp2.py]
  - name: FSDP2 compiled, tuned
    command: [python, bench/peers/fsdp2.py, --compile, --tuned]
ratios:
  - of: gofsdp
    against: FSDP2 eager
    by: speed
    firm: 1.55
    aim: 1.7
  - of: gofsdp
    against: FSDP2 compiled, tuned
    by: speed
    firm: 1.55
    aim: 1.7
  - of: gofsdp
    against: FSDP2 eager
    by: memory
    firm: 0.5
    aim: 0.3333
shares:
  - of: gofsdp
    firm: 0.7
    aim: 0.78
    why: The target is for machines whose cores have a bf16 dot product; others compute bf16 at the speed of fp32.
  - of: FSDP2 eager
  - of: FSDP2 compiled, tuned
agree: 2e-3
