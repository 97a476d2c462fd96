title: Operations of the training step, 98 M in fp32
compared: >
  Each non-GEMM operation of a training step against its roofline: memory bandwidth for memory-bound
  operations, peak FLOP/s for attention.
counted: >
  Total time per kind of operation within full steps on one thread, after one warmup step. The roofline uses
  the minimum bytes and FLOPs, with peak and bandwidth measured between steps.
fair: >
  Each operand counts once per read or write, as in STREAM. Operands still in cache can beat the roofline.
  Attention FLOPs are counted as causal.
rounds: 2
work:
  kind: operations
  model: bench-98m
  precision: f32
  length: 512
  sequences: 2
  ranks: 1
  threads: 1
  warm: 1
  timed: 3
sides:
  - name: gofsdp
    command: [gofsdp, bench, side]
shares:
  - of: gofsdp/SwiGLU
    firm: 0.8
    why: Memory-bound.
  - of: gofsdp/SwiGLUBackward
    firm: 0.8
    why: Memory-bound.
  - of: gofsdp/AddRMSNorm
    firm: 0.8
    why: Memory-bound.
  - of: gofsdp/AddRMSNormBackward
    firm: 0.8
    why: Memory-bound.
  - of: gofsdp/QKNormRoPE
    firm: 0.8
    why: Memory-bound.
  - of: gofsdp/QKNormRoPEBackward
    firm: 0.8
    why: Memory-bound.
  - of: gofsdp/AdamW
    firm: 0.8
    why: Memory-bound.
  - of: gofsdp/Attention
    firm: 0.6
    why: Compute-bound (fp32).
  - of: gofsdp/AttentionBackward
    firm: 0.6
    why: Compute-bound (fp32).
