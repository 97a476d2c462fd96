package kernels

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/device"
)

func init() {
	registerKernels(attentionKernels())
	registerOp(attention)
	registerOp(attentionBackward)
}

// headSizes lists the head sizes that have attention kernels.
var headSizes = []int{64, 128, 256}

// attentionKernels lists the attention entry points. In bf16 they are limited by tensor cores or shared-memory
// bandwidth, which 8 warps per SM saturate: two blocks of 4 warps with 32 rows each at head size 64, or one block of 8
// warps at larger ones, where the registers hold only 16 rows per warp.
func attentionKernels() (list []Kernel) {
	for _, size := range headSizes {
		threads := attentionThreads(size)
		blocks := 256 / threads
		list = append(list,
			attentionKernel[attentionArgs]("attention", size, threads, blocks, queryBlockShared(size)),
			attentionKernel[attentionBackwardArgs]("attention_backward_d", size, 256, 6, 0),
			attentionKernel[attentionBackwardArgs]("attention_backward_q", size, threads, blocks, queryBlockShared(size)),
			attentionKernel[attentionBackwardArgs]("attention_backward_kv", size, threads, blocks, backwardKVShared(size)),
		)
		for _, k := range list[len(list)-4:] { // add the unoptimized fp32 variants
			k.Name = k.Name[:len(k.Name)-len("bf16")] + "f32"
			k.Module = "attention_f32"
			k.Threads = 128
			k.Blocks = 4
			k.Shared = 0
			list = append(list, k)
		}
		list = append(list, attentionKernel[attentionBackwardArgs]("attention_backward_sum", size, 256, 6, 0))
	}
	return list
}

func attentionKernel[A any](name string, headSize, threads, blocks, shared int) Kernel {
	module := "attention"
	if strings.HasPrefix(name, "attention_backward") {
		module = "attention_backward"
	}
	k := kernelsOf[A](module, fmt.Sprintf("%s_h%d", name, headSize), threads, blocks)[1]
	k.Shared = shared
	return k
}

// These tile sizes must match ROWS and TILE in attention.cuh.
const (
	attentionRows = 128 // queries per thread block in the forward and DQ kernels
	attentionTile = 64  // keys per thread block in the DK/DV kernel, and rows per streamed tile up to head size 128
)

// attentionThreads returns the threads per block. A warp takes 32 rows at head size 64, and otherwise 16.
func attentionThreads(headSize int) int {
	if headSize == 64 {
		return attentionRows / 32 * 32
	}
	return attentionRows / 16 * 32
}

// queryBlockShared returns the shared memory of the forward and DQ kernels in bytes: two stages of K and V tiles. At
// head size 256 it is the block's Q or DOut, plus 64 rows for the stages that do not overlap it.
func queryBlockShared(headSize int) int {
	if headSize == 256 {
		return (attentionRows + 64) * headSize * 2
	}
	return 2 * 2 * attentionTile * headSize * 2
}

// backwardKVShared returns the DK/DV kernel's shared memory in bytes: K and V, and two stages of Q, DOut, LSE and D.
func backwardKVShared(headSize int) int {
	queries := attentionTile // backward_tile in attention.cuh
	if headSize == 256 {
		queries = 16
	}
	return 2*attentionTile*headSize*2 + 2*2*queries*(headSize*2+4)
}

type attentionArgs struct {
	q, k, v, start, end, out, lse uint64
	rows                          int64
	seqLen, heads, kvHeads        int32
	scale                         float32
}

type attentionBackwardArgs struct {
	q, k, v, start, end, out, lse, dout, d, sums, dq, dk, dv uint64
	rows                                                     int64
	seqLen, heads, kvHeads, parts, per                       int32
	scale                                                    float32
}

// attentionName returns an attention kernel's entry point. Its error lists every unsupported type, head size, scale and
// alignment; the limits are the same for the forward, backward and decode kernels.
func attentionName(kernel string, headSize int, scale float32, typ device.DType, aligned uint32) (string, error) {
	name, err := entryName(fmt.Sprintf("%s_h%d", kernel, headSize), typ), checkType(typ)
	if !slices.Contains(headSizes, headSize) {
		err = errors.Join(err, fmt.Errorf("unsupported head size %d: the GPU kernels need 64, 128 or 256", headSize))
	}
	if !(scale > 0) { // the kernels take the row maximum before scaling the scores
		err = errors.Join(err, fmt.Errorf("scores scaled by %v: the kernels need a positive scale", scale))
	}
	if aligned == 0 {
		err = errors.Join(err, errors.New("operands that are not aligned to 16 bytes: lay them out at multiples of it"))
	}
	return name, err
}

// attentionLaunch returns a launch with one block per head, sequence and group of `rows` rows. The fp32 kernels instead
// use one warp per row and head.
func attentionLaunch(kernel string, typ device.DType, heads, seqs, seqLen, headSize, rows, shared int, args []byte) Launch {
	if typ == device.F32 {
		return launch1D(kernel, ceilDiv(seqs*seqLen*heads, 4), 128, args)
	}
	l := launch1D(kernel, uint32(heads), uint32(attentionThreads(headSize)), args)
	l.Grid[1] = ceilDiv(seqs, 1)
	l.Grid[2] = ceilDiv(seqLen, rows)
	l.Shared = uint32(shared)
	return l
}

// backwardDLaunch returns the launch that computes n elements of D. Each takes a warp in fp32, and headSize/8 lanes in bf16.
func backwardDLaunch(kernel string, typ device.DType, n, headSize int, args []byte) Launch {
	if typ == device.F32 {
		return launch1D(kernel, ceilDiv(n, 4), 128, args)
	}
	return launch1D(kernel, ceilDiv(n, 256*8/headSize), 256, args)
}

func attention(o *device.Attention) ([]Launch, error) {
	typ := o.Q.Type
	kernel, err := attentionName("attention", o.HeadSize, o.Scale, typ, aligned(o.Q, o.K, o.V, o.Out))
	if err != nil {
		return nil, err
	}
	if !o.End.Absent() { // the kernels index End with 32-bit integers
		if err := checkHeadCount(o.Seqs*o.SeqLen, o.Heads, o.KVHeads); err != nil {
			return nil, err
		}
	}
	return []Launch{attentionLaunch(kernel, typ, o.Heads, o.Seqs, o.SeqLen,
		o.HeadSize, attentionRows, queryBlockShared(o.HeadSize), packArgs(attentionArgs{
			addr(o.Q), addr(o.K), addr(o.V), addr(o.Start), addr(o.End), addr(o.Out), addr(o.LSE),
			int64(o.Seqs) * int64(o.SeqLen), int32(o.SeqLen), int32(o.Heads), int32(o.KVHeads), o.Scale,
		}))}, nil
}

func attentionBackward(o *device.AttentionBackward) ([]Launch, error) {
	typ := o.Q.Type
	all := aligned(o.Q, o.K, o.V, o.Out, o.DOut, o.Parts, o.DQ, o.DK, o.DV)
	if _, err := attentionName("attention_backward", o.HeadSize, o.Scale, typ, all); err != nil {
		return nil, err
	}
	if err := checkHeadCount(o.Seqs*o.SeqLen, o.Heads, o.KVHeads); err != nil {
		return nil, err
	}
	rows, group := o.Seqs*o.SeqLen, o.Heads/o.KVHeads
	headsPerPart := int(ceilDiv(group, max(int(o.Parts.Len/(2*o.K.Len)), 1)))
	parts := int(ceilDiv(group, headsPerPart))
	args := packArgs(attentionBackwardArgs{
		addr(o.Q), addr(o.K), addr(o.V), addr(o.Start), addr(o.End), addr(o.Out),
		addr(o.LSE), addr(o.DOut), addr(o.D), addr(o.Parts), addr(o.DQ), addr(o.DK), addr(o.DV),
		int64(rows), int32(o.SeqLen), int32(o.Heads), int32(o.KVHeads), int32(parts), int32(headsPerPart), o.Scale,
	})
	name := func(part string) string {
		return fmt.Sprintf("attention_backward_%s_h%d_%s", part, o.HeadSize, typ)
	}
	launches := []Launch{
		backwardDLaunch(name("d"), typ, rows*o.Heads, o.HeadSize, args),
		attentionLaunch(name("kv"), typ, o.KVHeads*parts, o.Seqs, o.SeqLen, o.HeadSize, attentionTile, backwardKVShared(o.HeadSize), args),
		attentionLaunch(name("q"), typ, o.Heads, o.Seqs, o.SeqLen, o.HeadSize, attentionRows, queryBlockShared(o.HeadSize), args),
	}
	if parts > 1 {
		sum := launch1D(name("sum"), ceilDiv(rows*o.KVHeads*o.HeadSize, 256*4), 256, args)
		sum.Grid[1] = 2 // one grid row for DK and one for DV
		launches = append(launches, sum)
	}
	return launches, nil
}
