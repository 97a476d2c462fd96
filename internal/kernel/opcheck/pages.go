package opcheck

import (
	"cmp"

	"github.com/gofsdp/gofsdp/device"
)

// pagedDecode returns a ragged batch of one of the other kinds over scattered pages. Its rows lie around a page's end.
func (g generator) pagedDecode() device.Op {
	switch kind := g.rng.IntN(3); {
	case kind == 0:
		return g.Paged(g.prefillAfter(device.PageLen - 60))
	case kind == 1 && g.typ == device.BF16:
		return g.Paged(g.draftBatchAfter(device.PageLen - 8))
	}
	o := &device.AttentionDecode{Seqs: 3, SeqLen: 1, Slots: 2, CacheLen: device.PageLen + 5, Heads: 2, KVHeads: g.between(1, 2)}
	o.HeadSize = g.size(g.oneOf(64, 128, wideHeadSize), g.headSize)
	o.Slot = g.Ints(o.Seqs, func(i int) int { return min(i, 1) })
	o.Cached = g.Ints(o.Seqs, func(i int) int { return []int{g.between(0, o.CacheLen), device.PageLen - 1, device.PageLen}[i] })
	return g.Paged(g.withDecodeOperands(o))
}

// Paged returns a copy of o, whose caches are contiguous, with their pages in random order in a new pool. The pages leave
// no row unused, so a short last page borders on another cache. The copy shares o's other operands.
func (m Memory) Paged(o *device.AttentionDecode) *device.AttentionDecode {
	paged, perCache, width := *o, device.PageCount(o.CacheLen), int64(o.KVHeads*o.HeadSize)
	entries := cmp.Or(o.Slots, o.Seqs) * perCache
	paged.Pages = m.Blank(device.I32, entries)
	paged.KCache, paged.VCache = m.Blank(o.Q.Type, int(o.KCache.Len)), m.Blank(o.Q.Type, int(o.VCache.Len))
	for _, entry := range m.rng.Perm(entries) {
		position := entry % perCache * device.PageLen
		from, rows := entry/perCache*o.CacheLen+position, min(device.PageLen, o.CacheLen-position)
		page := func(t device.Tensor, row int) []byte { return Bytes(t.Slice(int64(row)*width, int64(rows)*width)) }
		copy(page(paged.KCache, paged.PoolRows), page(o.KCache, from))
		copy(page(paged.VCache, paged.PoolRows), page(o.VCache, from))
		paged.Pages.I32()[entry] = int32(paged.PoolRows)
		paged.PoolRows += rows
	}
	return &paged
}
