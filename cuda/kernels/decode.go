package kernels

import (
	"fmt"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/kernel/kernelchoice"
)

func init() {
	// The decode kernels are memory-bound. The prefill and group kernels have the resources of the training forward kernels.
	registerKernels(kernelsOf[attentionDecodeArgs]("decode", "attention_decode_append", 256, 6))
	for _, size := range headSizes {
		registerKernels(kernelsOf[attentionDecodeArgs]("decode", fmt.Sprintf("attention_decode_h%d", size), 256, 3))
		threads := attentionThreads(size)
		for _, name := range []string{"attention_prefill", "attention_group"} {
			k := kernelsOf[attentionDecodeArgs]("decode", fmt.Sprintf("%s_h%d", name, size), threads, 256/threads)[1]
			k.Shared = queryBlockShared(size)
			registerKernels([]Kernel{k})
		}
	}
	registerOp(attentionDecode)
}

type attentionDecodeArgs struct {
	q, k, v, cached, slot, pages, kCache, vCache, out uint64
	rows                                              int32
	seqLen, cacheLen, heads, kvHeads                  int32
	slots, poolRows, perCache                         int32
	group                                             uint32
	across                                            int32
	prefill                                           uint32
	scale                                             float32
}

// attentionDecode appends to the KV caches in a separate, earlier launch, so that stream order makes the new rows
// visible to all blocks of the attention kernels. The kernels for long and short runs divide the rows between them on the GPU.
func attentionDecode(o *device.AttentionDecode) ([]Launch, error) {
	typ := o.Q.Type
	all := aligned(o.Q, o.K, o.V, o.KCache, o.VCache, o.Out)
	kernel, err := attentionName("attention_decode", o.HeadSize, o.Scale, typ, all)
	if err != nil {
		return nil, err
	}
	rows, across := o.Seqs*o.SeqLen, o.KVHeads*o.HeadSize*int(typ.Size())/16
	group := o.Heads / o.KVHeads
	prefill := kernelchoice.Prefill(o)
	perCache := o.CacheLen
	if !o.Pages.Absent() {
		perCache = device.PageCount(o.CacheLen)
	}
	args := packArgs(attentionDecodeArgs{
		addr(o.Q), addr(o.K), addr(o.V), addr(o.Cached), addr(o.Slot), addr(o.Pages), addr(o.KCache), addr(o.VCache), addr(o.Out),
		int32(rows), int32(o.SeqLen), int32(o.CacheLen), int32(o.Heads), int32(o.KVHeads),
		int32(o.Slots), int32(o.PoolRows), int32(perCache), uint32(group), int32(across), flag(prefill), o.Scale,
	})
	onTensorCores := func(name string, grid [3]uint32) Launch {
		l := launch1D(fmt.Sprintf("%s_h%d_bf16", name, o.HeadSize), 1, uint32(attentionThreads(o.HeadSize)), args)
		l.Grid, l.Shared = grid, uint32(queryBlockShared(o.HeadSize))
		return l
	}
	shortRuns := launch1D(kernel, ceilDiv(rows*o.Heads, 1), 256, args)
	if kernelchoice.GroupAttention(o) {
		maxQueries := (kernelchoice.MinPrefillRun - 1) * group
		shortRuns = onTensorCores("attention_group", [3]uint32{uint32(o.KVHeads), uint32(rows), ceilDiv(maxQueries, attentionRows)})
	}
	launches := []Launch{launch1D(fmt.Sprintf("attention_decode_append_%s", typ), ceilDiv(rows, 8), 256, args), shortRuns}
	if prefill {
		launches = append(launches, onTensorCores("attention_prefill", [3]uint32{uint32(o.Heads), ceilDiv(rows, kernelchoice.MinPrefillRun), 1}))
	}
	return launches, nil
}
