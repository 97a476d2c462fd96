package decode

import (
	"math"
	"strings"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/fsdp"
)

// Stage is the device memory of one stage during generation, in bytes.
type Stage struct {
	Total   int64
	Pool    int64 // the keys and values
	PerSlot int64 // a sequence's recurrent states and logits
	Prefill int64 // the activations below the caches
}

// Stages returns the memory of each stage of a plan or sketch.
func Stages(plan *fsdp.Plan) (stages []Stage) {
	for _, p := range plan.Stages() {
		local := p.Arenas[device.Local]
		s := Stage{PerSlot: int64(p.Model.Vocab) * device.F32.Size()}
		start, end := local.Bytes, local.Scratch // of generation's buffers in the tail
		for _, b := range p.Buffers {
			if b.Lasts && b.In == device.Local && b.Off >= local.Scratch {
				start = min(start, b.Off)
				end = max(end, b.Off+b.Bytes)
			}
			if b.Kind == fsdp.Caches && strings.Contains(b.Name, " state") {
				s.PerSlot += b.Bytes / int64(p.Decoding.Seqs+1) // it has a spare slot
			} else if b.Kind == fsdp.Caches {
				s.Pool += b.Bytes
			}
		}
		used, _ := p.Apart()
		s.Total, s.Prefill = used-(local.Bytes-end), start-local.Scratch
		stages = append(stages, s)
	}
	return stages
}

// Widen returns the options with which up to limit sequences share the memory of plan's full caches, or false
// if that holds no more of them. Their states, logits and activations come from that memory.
// withSeqs returns plan's options for a number of sequences.
func Widen(plan *fsdp.Plan, limit int, withSeqs func(int) fsdp.Options) (fsdp.Options, bool) {
	has, stages := plan.Decoding, Stages(plan)
	if has.CacheTokens > 0 {
		return fsdp.Options{}, false
	}
	for n, each := limit, poolBudget(&plan.Options); n > has.Seqs; n-- {
		o := withSeqs(n)
		d := &o.Decoding
		d.CacheTokens = poolFor(plan, stages, *d)
		if d.CacheTokens >= max(n*each, d.MinCacheTokens()) {
			return o, true
		}
	}
	return fsdp.Options{}, false
}

// poolFor returns the most tokens, in whole pages, with which no stage needs more memory for d than plan's fullest has.
func poolFor(plan *fsdp.Plan, stages []Stage, d fsdp.Decoding) int {
	const margin = 64 << 10 // for the inputs of each added sequence, and for alignment
	has := plan.Decoding
	rows, added := int64(has.Seqs*has.Prefill), int64(d.Seqs-has.Seqs)
	addedRows := max(int64(d.Seqs*d.Prefill)-rows, 0)
	var fullest int64
	for _, s := range stages {
		fullest = max(fullest, s.Total)
	}
	tokens := int64(math.MaxInt32)
	for _, s := range stages {
		if !plan.GPU {
			s.PerSlot += int64(plan.Model.Vocab) * device.F32.Size() // the host's copy of the logits is in the same memory
		}
		room := fullest - s.Total + s.Pool - added*(s.PerSlot+min(margin, s.PerSlot)) - s.Prefill*addedRows/rows
		if room < 0 {
			return 0
		} else if s.Pool > 0 {
			tokens = min(tokens, room/(s.Pool/int64(has.PoolTokens())))
		}
	}
	return int(min(tokens, int64(d.Seqs*d.CacheLen))) / device.PageLen * device.PageLen
}

// inputsShare bounds what a plan may grow by, as 1/inputsShare. The inputs of a pass do not share training's memory.
const inputsShare = 10000

// BuildWidened plans the result of Widen. If that takes more memory than plan after all, it shrinks the pool by the
// excess and tries once more. It returns nil if that fails too.
func BuildWidened(plan *fsdp.Plan, o fsdp.Options, build func(fsdp.Options) (*fsdp.Plan, error)) (*fsdp.Plan, error) {
	for range 2 {
		paged, err := build(o)
		if err != nil {
			return nil, err
		}
		excess := deviceBytes(paged) - deviceBytes(plan)
		if excess <= deviceBytes(plan)/inputsShare {
			return paged, nil
		}
		pageBytes := int64(math.MaxInt64)
		for _, s := range Stages(paged) {
			if s.Pool > 0 {
				pageBytes = min(pageBytes, s.Pool/int64(o.Decoding.PoolTokens())*device.PageLen)
			}
		}
		d := &o.Decoding
		d.CacheTokens -= int(excess/pageBytes+1) * device.PageLen
		if d.CacheTokens < d.MinCacheTokens() {
			break
		}
	}
	return nil, nil
}

func deviceBytes(p *fsdp.Plan) int64 {
	if !p.GPU {
		return p.Bytes()
	}
	own, _ := p.Apart()
	return own
}
