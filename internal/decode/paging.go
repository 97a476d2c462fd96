package decode

import (
	"fmt"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/base/text"
)

// CacheTokensKey sets the pool of a GRPO run.
const CacheTokensKey = "train.grpo.cache_tokens"

// poolBudget returns the tokens of the pool that one sequence is expected to need: a third of a cache. Where that has
// less than twice the bytes of its recurrent states, further sequences would take more memory than they save.
func poolBudget(o *fsdp.Options) int {
	var tokenBytes, stateBytes int64
	for l := range o.Model.Layers {
		mixer := o.Model.Sublayers(l)[0]
		tokenBytes += 2 * int64(mixer.CacheWidth) * o.Type.Size()
		stateBytes += int64(mixer.ConvState)*o.Type.Size() + int64(mixer.State)*device.F32.Size()
	}
	if o.Decoding.Snapshots {
		stateBytes *= 2
	}
	length := o.Decoding.CacheLen
	return min(max((length+2)/3, int(2*stateBytes/max(tokenBytes, 1))), length)
}

// PoolSequences returns how many of o.Decoding.Seqs its pool has a budget for.
// Most replies end well before their limit, so a pool runs more sequences than full caches would.
func PoolSequences(o *fsdp.Options) int {
	d := o.Decoding
	if d.CacheTokens == 0 {
		return d.Seqs
	}
	if d.CacheLen <= device.PageLen { // full caches take less than a page each
		return min(max(d.CacheTokens/device.PageLen*device.PageLen/d.CacheLen, 1), d.Seqs)
	}
	each := poolBudget(o)
	return min(max((d.CacheTokens+each/2)/each, 1), d.Seqs)
}

// RaisePoolToMinimum enlarges a pool that is too small for d. Lengths are assumed until the data is read, and
// only then does CheckPool report it.
func RaisePoolToMinimum(d *fsdp.Decoding) {
	if d.CacheTokens > 0 {
		d.CacheTokens = max(d.CacheTokens, d.MinCacheTokens())
	}
}

// CheckPool returns an error if RaisePoolToMinimum had to change the configured pool. longest is the tokens of the longest
// prompt with its completion.
func CheckPool(d fsdp.Decoding, configured, longest int) error {
	if configured == 0 || d.CacheTokens <= configured {
		return nil
	}
	what := fmt.Sprintf("a prompt and its completion, which have up to %d tokens", d.CacheLen)
	if d.CacheLen > longest {
		what = fmt.Sprintf("a KV cache of %d tokens, the length that tools, a task, sample prompts or general prompts need", d.CacheLen)
	}
	return fmt.Errorf("%s: %d is too small for %s; set at least %d, or 0 to take what memory allows. A pool has pages of %d tokens, and needs a spare one",
		CacheTokensKey, configured, what, d.CacheTokens, device.PageLen)
}

// PoolRemedy returns a clause for the error that plan does not fit, or "" if neither the pool nor the sequences are configured.
func PoolRemedy(plan *fsdp.Plan, cacheTokens, sequences int) string {
	if cacheTokens == 0 && sequences == 0 || plan.Decoding.Seqs == 0 {
		return ""
	}
	var bytes int64
	for _, b := range plan.Buffers {
		if b.Kind == fsdp.Caches {
			bytes += b.Bytes
		}
	}
	if cacheTokens == 0 {
		return fmt.Sprintf("; the KV caches take %s per rank, so set train.grpo.generation_batch to 0, or limit them with %s", text.Bytes(bytes), CacheTokensKey)
	}
	return fmt.Sprintf("; the KV pool takes %s per rank, so lower %s, or set it to 0", text.Bytes(bytes), CacheTokensKey)
}

// IsPoolLimited reports whether sequences of d may be evicted.
func IsPoolLimited(d fsdp.Decoding) bool { return d.PoolTokens() < d.Seqs*d.CacheLen }

// RunningSequences estimates how many sequences run at once, if the mean running one holds that many tokens of its own.
func RunningSequences(d fsdp.Decoding, tokens float64) int {
	if !IsPoolLimited(d) {
		return d.Seqs
	}
	const unfilled = 1.5 * device.PageLen // the rest of its last page, and the spare ones that it has yet to use
	held := min(tokens+unfilled, float64(device.PageCount(d.CacheLen)*device.PageLen))
	return min(max(int(float64(d.PoolTokens())/held), 1), d.Seqs)
}

// PoolWarning returns "" unless a rank has recomputed more than half as many tokens as it has sampled and observed.
func PoolWarning(d fsdp.Decoding, counts fsdp.GenerationCounts) string {
	if 2*counts.Recomputed <= counts.Tokens {
		return ""
	}
	cause := fmt.Sprintf("the KV pool of %d tokens, for %s at once, keeps running out", d.PoolTokens(), text.Count(d.Seqs, "sequence"))
	if counts.Evictions == 0 {
		cause = fmt.Sprintf("episodes take turns in %s", text.Count(d.Seqs, "KV cache"))
	}
	return fmt.Sprintf("%s: rank 0 has computed %d tokens again, for %d sampled and observed ones", cause, counts.Recomputed, counts.Tokens)
}
