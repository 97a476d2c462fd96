"""Triton kernels that test the PTX interpreter. They are not used in training.

Triton chooses the instructions, the register layouts and the shared-memory layouts, so the PTX does not depend on
this project's reading of the PTX manual. All matrices are row-major. The references are in
cuda/sim/ptx/triton_test.go.
"""

import triton
import triton.language as tl


@triton.jit
def gemm(a: tl.tensor, b: tl.tensor, c: tl.tensor, m: tl.tensor, n: tl.tensor, k: tl.tensor) -> None:
    """Computes c[m, n] = a[m, k] @ b[k, n] in 32x32 tiles."""
    tile = tl.arange(0, 32)
    rows = (tl.program_id(0) * 32 + tile)[:, None]
    cols = (tl.program_id(1) * 32 + tile)[None, :]
    total = tl.zeros((32, 32), tl.float32)
    for start in range(0, k, 32):
        inner = start + tile
        left = tl.load(a + rows * k + inner[None, :], (rows < m) & (inner[None, :] < k), 0.0)
        right = tl.load(b + inner[:, None] * n + cols, (inner[:, None] < k) & (cols < n), 0.0)
        total = tl.dot(left, right, total)
    tl.store(c + rows * n + cols, total, (rows < m) & (cols < n))


@triton.jit
def attention(
    q: tl.tensor, k: tl.tensor, v: tl.tensor, out: tl.tensor, lse: tl.tensor, length: tl.tensor, scale: tl.tensor
) -> None:
    """Computes causal flash attention for one head of size 32, and each row's log-sum-exp.

    The algorithm is that of Dao, "FlashAttention-2" (2023), with tiles of 32 queries and 32 keys.
    """
    tile = tl.arange(0, 32)
    first = tl.program_id(0) * 32
    rows = first + tile
    query_offsets = rows[:, None] * 32 + tile[None, :]
    queries = tl.load(q + query_offsets, rows[:, None] < length, 0.0)
    row_max = tl.full((32,), float("-inf"), tl.float32)
    row_sum = tl.zeros((32,), tl.float32)
    total = tl.zeros((32, 32), tl.float32)
    for start in range(0, first + 32, 32):
        cols = start + tile
        key_offsets = cols[:, None] * 32 + tile[None, :]
        keys = tl.load(k + key_offsets, cols[:, None] < length, 0.0)
        values = tl.load(v + key_offsets, cols[:, None] < length, 0.0)
        scores = tl.dot(queries, tl.trans(keys)) * scale
        scores = tl.where(cols[None, :] <= rows[:, None], scores, float("-inf"))
        new_max = tl.maximum(row_max, tl.max(scores, 1))
        weights = tl.exp(scores - new_max[:, None])
        rescale = tl.exp(row_max - new_max)
        row_sum = row_sum * rescale + tl.sum(weights, 1)
        total = tl.dot(weights.to(tl.bfloat16), values, total * rescale[:, None])
        row_max = new_max
    tl.store(out + query_offsets, (total / row_sum[:, None]).to(tl.bfloat16), rows[:, None] < length)
    tl.store(lse + rows, row_max + tl.log(row_sum), rows < length)


@triton.jit
def softmax(x: tl.tensor, out: tl.tensor, n: tl.tensor) -> None:
    """Computes the softmax of each row of n <= 256 elements."""
    cols = tl.arange(0, 256)
    offsets = tl.program_id(0) * n + cols
    row = tl.load(x + offsets, cols < n, float("-inf"))
    weights = tl.exp(row - tl.max(row, 0))
    tl.store(out + offsets, weights / tl.sum(weights, 0), cols < n)


@triton.jit
def cumsum(x: tl.tensor, out: tl.tensor, n: tl.tensor) -> None:
    """Computes the inclusive prefix sums of each row of n <= 256 elements."""
    cols = tl.arange(0, 256)
    offsets = tl.program_id(0) * n + cols
    tl.store(out + offsets, tl.cumsum(tl.load(x + offsets, cols < n, 0.0), 0), cols < n)
