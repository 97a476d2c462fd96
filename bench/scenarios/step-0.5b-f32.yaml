title: Training step of Qwen2.5-0.5B in fp32
compared: >
  One optimizer step of gofsdp against PyTorch FSDP2 (fully_shard over gloo), both stock eager and tuned with
  torch.compile. Model: Qwen2.5-0.5B, hidden size 896, 24 layers, a vocabulary of 151,936. Two single-threaded
  ranks, fully sharded.
counted: >
  The slowest rank's time for forward, backward, gradient reduction, clipping and AdamW, after compilation and
  one warmup step. Ratios pair the medians of the same round. MFU uses the peak measured just before and
  after. Memory is a rank's peak RSS after the first step.
fair: >
  All programs use the same weights, tokens, gradient clipping, threads and processes, and run interleaved.
  Their losses must match at every step. All compute in fp32. Tuning (bench/peers/tuned.py) enables MKL's fast
  fp32 GEMM on non-Intel CPUs. Allocator tuning is off here, because PyTorch's two ranks would exceed 24 GB
  with it. With only 512 tokens per rank, AdamW takes 2.6 % of a step and collectives about 5 %. GEMMs run at
  86 to 89 % of peak, which caps MFU at 80 to 82 %, or 78 to 80 % when copy bandwidth drops from 26 to 17
  GB/s.
rounds: 5
work:
  kind: steps
  model: qwen2.5-0.5b
  precision: f32
  length: 512
  sequences: 1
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
  - name: FSDP2 compiled, products tuned
    command: [python, bench/peers/fsdp2.py, --compile, --tuned=products]
ratios:
  - of: gofsdp
    against: FSDP2 eager
    by: speed
    firm: 1.5
    aim: 1.6
  - of: gofsdp
    against: FSDP2 compiled, products tuned
    by: speed
    firm: 1.3
    aim: 1.45
  - of: gofsdp
    against: FSDP2 eager
    by: memory
shares:
  - of: gofsdp
    firm: 0.8
    aim: 0.87
  - of: FSDP2 eager
  - of: FSDP2 compiled, products tuned
agree: 1e-4
