package device

import (
	"math"
	"slices"
)

func init() { register(&Attention{}, &AttentionBackward{}, &AttentionDecode{}) }

// Attention is causal self-attention over Seqs sequences of SeqLen rows each.
// Row i of a sequence attends to its rows Start[i]..i, so that documents that
// share a sequence do not see each other. Query head h reads key-value head
// h/(Heads/KVHeads).
//
// End, if present, hides key k from the rows at and after End[k]: row i sees k if
// Start[i] ≤ k ≤ i < End[k]. For a prefix tree in depth-first order, End[k] is the
// end of k's subtree, and each row sees itself and its ancestors.
//
//	p = softmax(Scale·q·kᵀ)    Out = p·v    LSE = log Σ exp(Scale·q·kᵀ)
//
// The score matrix is never stored (Dao, arXiv 2307.08691). In bf16, p may be
// rounded to bf16 before it is multiplied with v, as it is there.
type Attention struct {
	Q     Tensor `op:"r" rows:"SeqLen"`             // [Seqs·SeqLen,Heads,HeadSize]
	K     Tensor `op:"r" rows:"SeqLen"`             // [Seqs·SeqLen,KVHeads,HeadSize]
	V     Tensor `op:"r" rows:"SeqLen"`             // as K
	Start Tensor `op:"r" rows:"SeqLen"`             // [Seqs·SeqLen] I32: 0 ≤ Start[i] ≤ i, i within its sequence
	End   Tensor `op:"r" rows:"SeqLen"`             // optional, as Start: i < End[i] ≤ SeqLen
	Out   Tensor `op:"w" rows:"SeqLen"`             // as Q
	LSE   Tensor `op:"w" unread:"ok" rows:"SeqLen"` // [Seqs·SeqLen,Heads] F32

	Seqs, SeqLen, Heads, KVHeads, HeadSize int
	Scale                                  float32
}

// Check implements Op.
func (o *Attention) Check() error {
	c := check(o)
	rows := o.Seqs * o.SeqLen
	checkHeads(c, rows, o.Heads, o.KVHeads, o.HeadSize)
	q, k := rows*o.Heads*o.HeadSize, rows*o.KVHeads*o.HeadSize
	c.tensor("Q", o.Q, false, q, F32, BF16, F64)
	c.tensor("K", o.K, false, k, o.Q.Type)
	c.tensor("V", o.V, false, k, o.Q.Type)
	c.tensor("Start", o.Start, false, rows, I32)
	c.tensor("End", o.End, true, rows, I32)
	c.tensor("Out", o.Out, false, q, o.Q.Type)
	c.tensor("LSE", o.LSE, false, rows*o.Heads, wide(o.Q.Type)...)
	return c.err()
}

// Cost implements Op: two products, half of each by causality. Start and End can only lower it.
func (o *Attention) Cost() Cost {
	return Cost{
		2 * int64(o.Seqs) * int64(o.Heads) * int64(o.HeadSize) * int64(o.SeqLen) * int64(o.SeqLen),
		bytesOf(o.Q, o.K, o.V, o.Out, o.LSE),
	}
}

// Reference implements Op.
func (o *Attention) Reference() {
	q, k, v := load(o.Q), load(o.K), load(o.V)
	out, lse := make([]float64, len(q)), make([]float64, o.Seqs*o.SeqLen*o.Heads)
	h := heads{o.Heads, o.KVHeads, o.HeadSize}
	for t := range o.Seqs * o.SeqLen {
		keys := visibleKeys(o, o.Start, o.End, o.SeqLen, t)
		for head := range o.Heads {
			lse[t*o.Heads+head] = h.attend(h.query(out, t, head), h.query(q, t, head), k, v, keys, head, float64(o.Scale))
		}
	}
	store(o.Out, out)
	store(o.LSE, lse)
}

// visibleKeys returns the rows that row t attends to, in ascending order. t counts through all sequences.
func visibleKeys(op Op, start, end Tensor, seqLen, t int) []int {
	i := t % seqLen
	mustIndex(op, "Start", t, start.I32()[t], 0, int32(i))
	keys := rowRange(t-i+int(start.I32()[t]), t+1)
	if end.Absent() {
		return keys
	}
	ends := end.I32()
	mustIndex(op, "End", t, ends[t], int32(i+1), int32(seqLen))
	return slices.DeleteFunc(keys, func(k int) bool { return int(ends[k]) <= i })
}

// rowRange returns from, from+1, ..., to-1.
func rowRange(from, to int) []int {
	rows := make([]int, to-from)
	for j := range rows {
		rows[j] = from + j
	}
	return rows
}

// heads finds a row's heads.
type heads struct{ heads, kvHeads, size int }

func (h heads) query(x []float64, t, head int) []float64 {
	return x[(t*h.heads+head)*h.size:][:h.size]
}

// key returns the key or value that a query head reads.
func (h heads) key(x []float64, t, head int) []float64 {
	return x[(t*h.kvHeads+head*h.kvHeads/h.heads)*h.size:][:h.size]
}

// attend lets one query head attend to the rows in keys and returns its LSE.
func (h heads) attend(out, q, k, v []float64, keys []int, head int, scale float64) float64 {
	scores, most, sum := make([]float64, len(keys)), math.Inf(-1), 0.0
	for j := range scores {
		scores[j] = scale * dot(q, h.key(k, keys[j], head))
		most = max(most, scores[j])
	}
	for j, s := range scores {
		scores[j] = math.Exp(s - most)
		sum += scores[j]
	}
	for j, p := range scores {
		addScaled(out, p/sum, h.key(v, keys[j], head))
	}
	return most + math.Log(sum)
}

// AttentionParts returns in how many parts AttentionBackward sums over the query
// heads of a key-value head, neighbouring heads each, which are then added in
// order. One core goes over all queries that see one of 64 keys, so a short
// micro-batch of a model with few key-value heads has work for few: parts make
// that work for about 128. The shape alone decides, so that the order of the
// sums is the same on every device. In fp32, whose speed does not matter, there
// is one part.
func AttentionParts(typ DType, seqs, seqLen, heads, kvHeads int) int {
	if typ != BF16 {
		return 1
	}
	const tile, enough = 64, 128
	group, work := heads/kvHeads, seqs*kvHeads*((seqLen+tile-1)/tile)
	parts := min(group, (enough+work-1)/work)
	per := (group + parts - 1) / parts
	return (group + per - 1) / per
}

// AttentionBackward recomputes p from LSE. With D = Σ DOut·Out of a row:
//
//	ds = p·(DOut·vᵀ − D)    DQ = Scale·ds·k    DK = Scale·dsᵀ·q    DV = pᵀ·DOut
//
// The query heads of a key-value head are summed in order. In bf16, p and ds
// may be rounded to bf16 before they are multiplied with k, q and DOut.
type AttentionBackward struct {
	Q     Tensor `op:"r" rows:"SeqLen"` // as in Attention
	K     Tensor `op:"r" rows:"SeqLen"`
	V     Tensor `op:"r" rows:"SeqLen"`
	Start Tensor `op:"r" rows:"SeqLen"`
	End   Tensor `op:"r" rows:"SeqLen"`
	Out   Tensor `op:"r" rows:"SeqLen"`
	LSE   Tensor `op:"r" rows:"SeqLen"`
	DOut  Tensor `op:"r" rows:"SeqLen"`       // as Q
	D     Tensor `op:"scratch" rows:"SeqLen"` // [Seqs·SeqLen,Heads] F32
	Parts Tensor `op:"scratch"`               // [at most AttentionParts(...),2,Seqs·SeqLen,KVHeads,HeadSize] F32: a part's DK, DV; absent where there is one part
	DQ    Tensor `op:"w" rows:"SeqLen"`       // as Q
	DK    Tensor `op:"w" rows:"SeqLen"`       // as K
	DV    Tensor `op:"w" rows:"SeqLen"`       // as K

	Seqs, SeqLen, Heads, KVHeads, HeadSize int
	Scale                                  float32
}

// Check implements Op.
func (o *AttentionBackward) Check() error {
	c := check(o)
	rows := o.Seqs * o.SeqLen
	checkHeads(c, rows, o.Heads, o.KVHeads, o.HeadSize)
	q, k := rows*o.Heads*o.HeadSize, rows*o.KVHeads*o.HeadSize
	c.tensor("Q", o.Q, false, q, F32, BF16, F64)
	typ := o.Q.Type
	c.tensor("K", o.K, false, k, typ)
	c.tensor("V", o.V, false, k, typ)
	c.tensor("Start", o.Start, false, rows, I32)
	c.tensor("End", o.End, true, rows, I32)
	c.tensor("Out", o.Out, false, q, typ)
	c.tensor("LSE", o.LSE, false, rows*o.Heads, wide(typ)...)
	c.tensor("DOut", o.DOut, false, q, typ)
	c.tensor("D", o.D, false, rows*o.Heads, wide(typ)...)
	if o.Heads > 0 && o.KVHeads > 0 && rows > 0 {
		parts := AttentionParts(typ, o.Seqs, o.SeqLen, o.Heads, o.KVHeads)
		if parts == 1 && !o.Parts.Absent() {
			c.failf("Parts is set, but the operation is not split")
		}
		given := max(int(o.Parts.Len)/max(2*k, 1), 1)
		c.tensor("Parts", o.Parts, true, min(given, parts)*2*k, F32)
	}
	c.tensor("DQ", o.DQ, false, q, typ)
	c.tensor("DK", o.DK, false, k, typ)
	c.tensor("DV", o.DV, false, k, typ)
	return c.err()
}

// Cost implements Op: five products, half of each by causality.
func (o *AttentionBackward) Cost() Cost {
	return Cost{
		5 * int64(o.Seqs) * int64(o.Heads) * int64(o.HeadSize) * int64(o.SeqLen) * int64(o.SeqLen),
		bytesOf(o.Q, o.K, o.V, o.Out, o.LSE, o.DOut, o.DQ, o.DK, o.DV),
	}
}

// Reference implements Op.
func (o *AttentionBackward) Reference() {
	o.referenceWithMask(func(t int) []int { return visibleKeys(o, o.Start, o.End, o.SeqLen, t) })
}

// referenceWithMask computes the gradients when row t attends to the rows keysOf(t).
func (o *AttentionBackward) referenceWithMask(keysOf func(t int) []int) {
	q, k, v, out, lse, dout := load(o.Q), load(o.K), load(o.V), load(o.Out), load(o.LSE), load(o.DOut)
	dq, dk, dv := make([]float64, len(q)), make([]float64, len(k)), make([]float64, len(v))
	d := make([]float64, len(lse))
	h, scale := heads{o.Heads, o.KVHeads, o.HeadSize}, float64(o.Scale)
	for t := range o.Seqs * o.SeqLen {
		keys := keysOf(t)
		for head := range o.Heads {
			th := t*o.Heads + head
			qt, dt, dqt := h.query(q, t, head), h.query(dout, t, head), h.query(dq, t, head)
			d[th] = dot(dt, h.query(out, t, head))
			for _, j := range keys {
				kj, dkj, dvj := h.key(k, j, head), h.key(dk, j, head), h.key(dv, j, head)
				p := math.Exp(scale*dot(qt, kj) - lse[th])
				ds := p * (dot(dt, h.key(v, j, head)) - d[th])
				addScaled(dqt, scale*ds, kj)
				addScaled(dkj, scale*ds, qt)
				addScaled(dvj, p, dt)
			}
		}
	}
	store(o.D, d)
	store(o.DQ, dq)
	store(o.DK, dk)
	store(o.DV, dv)
}

// AttentionDecode continues Seqs sequences by SeqLen rows each. Sequence s has
// Cached[s] rows in its cache. The new rows' keys and values are written to the
// cache at Cached[s]+i, then row i attends to cache rows 0..Cached[s]+i. Rows
// that would lie at or beyond CacheLen are skipped: nothing is cached for them
// and their Out is zero. Who prefills with fewer real rows than SeqLen ignores
// the surplus outputs and counts only the real rows as cached: what the others
// left in the cache is overwritten before any row attends to it.
//
// With Slot there are Slots caches, and sequence s uses cache Slot[s]. Several
// sequences may write different rows of one cache, and all rows are written before
// any is read. With a SeqLen of 1 this is a ragged batch: each row names its cache
// and its position.
//
// With Pages, the caches are pieces of one pool of PoolRows rows. Row i of cache c is row
// Pages[c][i/PageLen] + i%PageLen of the pool. A cache's last page has only the rows below CacheLen.
// Caches may share the pages that no new row is written to. Entries after a cache's last new row are not read.
//
// Shared is a hint that changes no result: the caller guarantees that the first Shared[s]
// rows, at most Cached[s] and Cached[s-1], are equal in the caches of sequences s and s-1.
// No device of this module uses it; CPUs find common rows by their pages.
type AttentionDecode struct {
	Q      Tensor `op:"r"`  // [Seqs·SeqLen,Heads,HeadSize]
	K      Tensor `op:"r"`  // [Seqs·SeqLen,KVHeads,HeadSize]
	V      Tensor `op:"r"`  // as K
	Cached Tensor `op:"r"`  // [Seqs] I32
	Slot   Tensor `op:"r"`  // [Seqs] I32, optional
	Shared Tensor `op:"r"`  // [Seqs] I32, optional
	KCache Tensor `op:"rw"` // [Seqs or Slots,CacheLen,KVHeads,HeadSize], or [PoolRows,KVHeads,HeadSize]
	VCache Tensor `op:"rw"` // as KCache
	Out    Tensor `op:"w"`  // as Q

	Seqs, SeqLen, CacheLen, Heads, KVHeads, HeadSize int
	Slots                                            int // with Slot only
	Scale                                            float32

	Pages    Tensor `op:"r"` // [Seqs or Slots,PageCount(CacheLen)] I32, optional
	PoolRows int    // with Pages only
}

// PageLen is the rows of a page of a KV cache. It is a multiple of every kernel's tile of keys, so pages change no sum.
const PageLen = 128

// PageCount returns the number of pages that hold that many rows.
func PageCount(rows int) int { return (rows + PageLen - 1) / PageLen }

// caches returns the number of KV caches.
func (o *AttentionDecode) caches() int {
	if o.Slot.Absent() {
		return o.Seqs
	}
	return o.Slots
}

// Check implements Op.
func (o *AttentionDecode) Check() error {
	c := check(o)
	rows := o.Seqs * o.SeqLen
	checkHeads(c, rows, o.Heads, o.KVHeads, o.HeadSize)
	c.positive("CacheLen", o.CacheLen)
	if !o.Slot.Absent() {
		c.positive("Slots", o.Slots)
	}
	cacheRows := o.caches() * o.CacheLen
	if !o.Pages.Absent() {
		c.positive("PoolRows", o.PoolRows)
		cacheRows = o.PoolRows
	}
	q, k, cache := rows*o.Heads*o.HeadSize, rows*o.KVHeads*o.HeadSize, cacheRows*o.KVHeads*o.HeadSize
	c.tensor("Q", o.Q, false, q, F32, BF16, F64)
	c.tensor("K", o.K, false, k, o.Q.Type)
	c.tensor("V", o.V, false, k, o.Q.Type)
	c.tensor("Cached", o.Cached, false, o.Seqs, I32)
	c.tensor("Slot", o.Slot, true, o.Seqs, I32)
	c.tensor("Shared", o.Shared, true, o.Seqs, I32)
	c.tensor("Pages", o.Pages, true, o.caches()*PageCount(o.CacheLen), I32)
	c.tensor("KCache", o.KCache, false, cache, o.Q.Type)
	c.tensor("VCache", o.VCache, false, cache, o.Q.Type)
	c.tensor("Out", o.Out, false, q, o.Q.Type)
	return c.err()
}

// Cost implements Op: as if the caches were full.
func (o *AttentionDecode) Cost() Cost {
	cache := o.KCache
	cache.Len = int64(o.caches()*o.CacheLen) * int64(o.KVHeads*o.HeadSize)
	return Cost{
		4 * int64(o.Seqs*o.SeqLen) * int64(o.Heads*o.HeadSize) * int64(o.CacheLen),
		bytesOf(o.Q, o.K, o.V, cache, cache, o.Out),
	}
}

// Reference implements Op.
func (o *AttentionDecode) Reference() {
	q, k, v, kcache, vcache := load(o.Q), load(o.K), load(o.V), load(o.KCache), load(o.VCache)
	out := make([]float64, len(q))
	h, row := heads{o.Heads, o.KVHeads, o.HeadSize}, o.KVHeads*o.HeadSize
	// each visits the new rows that fit: row t belongs at place in the cache of slot.
	each := func(visit func(t, slot, place int)) {
		for s, cached := range o.Cached.I32() {
			mustIndex(o, "Cached", s, cached, 0, math.MaxInt32)
			slot := int32(s)
			if !o.Slot.Absent() {
				slot = o.Slot.I32()[s]
				mustIndex(o, "Slot", s, slot, 0, int32(o.Slots-1))
			}
			for i := range min(o.SeqLen, o.CacheLen-int(cached)) {
				visit(s*o.SeqLen+i, int(slot), int(cached)+i)
			}
		}
	}
	each(func(t, slot, place int) {
		at := o.cacheRow(slot, place)
		copy(kcache[at*row:][:row], k[t*row:])
		copy(vcache[at*row:][:row], v[t*row:])
	})
	each(func(t, slot, place int) {
		keys := make([]int, place+1)
		for i := range keys {
			keys[i] = o.cacheRow(slot, i)
		}
		for head := range o.Heads {
			h.attend(h.query(out, t, head), h.query(q, t, head), kcache, vcache, keys, head, float64(o.Scale))
		}
	})
	store(o.KCache, kcache)
	store(o.VCache, vcache)
	store(o.Out, out)
}

// cacheRow returns the row of KCache and VCache that holds a position of a cache.
func (o *AttentionDecode) cacheRow(slot, position int) int {
	if o.Pages.Absent() {
		return slot*o.CacheLen + position
	}
	page := position / PageLen
	entry := slot*PageCount(o.CacheLen) + page
	first := o.Pages.I32()[entry]
	mustIndex(o, "Pages", entry, first, 0, int32(o.PoolRows-min(PageLen, o.CacheLen-page*PageLen)))
	return int(first) + position%PageLen
}
