package bench

import (
	"bytes"
	"fmt"
	"slices"

	"github.com/gofsdp/gofsdp/internal/base/text"
)

// collectiveTables writes a table for each number of ranks.
func collectiveTables(b *bytes.Buffer, list []Collective, gpu bool) {
	for i := 0; i < len(list); {
		ranks, t := list[i].Ranks, newTable(b)
		if gpu {
			fmt.Fprintf(b, "\ncollectives over NCCL, %s with one GPU each. GB/s is the bytes a rank receives over the slowest rank's time.\n\n", text.Count(ranks, "rank"))
		} else {
			fmt.Fprintf(b, "\ncollectives over shared memory, %s of %s. The limit is a concurrent local memory copy of the bytes\n"+
				"that each rank reads from its peers (both phases for all-reduce); the target is 60 %% of it.\n"+
				"An all-to-all also copies the rank's own shard, which the limit leaves out.\n\n",
				text.Count(ranks, "rank"), text.Count(list[i].Threads, "thread"))
		}
		row := func(cells ...string) {
			if gpu {
				cells = slices.Delete(cells, 3, 5) // drop the baseline-copy columns, which do not apply to GPUs
			}
			t.row(cells...)
		}
		row("MB", "ms", "GB/s", "copy GB/s", "% of limit", "collective")
		for ; i < len(list) && list[i].Ranks == ranks; i++ {
			c := &list[i]
			if c.Reads == 0 {
				row("", scaled(c.Seconds, 1e3), "", "", "", c.Kind)
				continue
			}
			reads := float64(c.Reads) * 1e-9
			row(short(float64(c.Bytes)/(1<<20)), scaled(c.Seconds, 1e3),
				short(reads/c.Seconds.Median), short(reads/c.Copy.Median), scaled(c.Share, 100), c.Kind)
		}
		t.end()
	}
}

func (w *RankedWorkload) table(b *bytes.Buffer, gpu bool) {
	targets := "' cores.\nTargets: 70 % MFU on two ranks, and at most 1.05 times the step time of no_shard.\n\n"
	if gpu {
		targets = "' GPUs.\n\n"
	}
	fmt.Fprintf(b, "\n%s in %s, ranks of %s: %d × %d tokens per rank and step, activation checkpointing %s. MFU is relative to the measured peak of all ranks%s",
		w.Model, w.Precision, computeLabel(gpu, w.Threads), w.Sequences, w.Length, w.Recompute, targets)
	t := newTable(b)
	row := func(x, onCores []string, rest ...string) {
		if !gpu {
			x = append(x, onCores...)
		}
		t.row(append(x, rest...)...)
	}
	row([]string{"ranks", "mesh", "s/step", "tokens/s", "speedup", "time vs no_shard", "MFU %", "GFLOP/s peak"}, []string{"on-CPU %", "on-CPU MFU %"}, "GiB/rank", "strategy")
	for i := range w.Steps {
		x := &w.Steps[i]
		row([]string{
			fmt.Sprint(x.Ranks), x.Mesh, scaled(x.Step.Seconds, 1),
			short(x.Step.Tokens.Median), scaled(x.Speedup, 1), scaled(x.OverNoShard, 1),
			scaled(x.Step.Share, 100), short(x.Step.Peak.Median * 1e-9),
		}, []string{
			short(100 * x.Step.Cores.Median), short(100 * x.Step.OnCores.Median),
		}, fmt.Sprintf("%.2f", float64(x.ArenaBytes)/(1<<30)), x.Strategy)
	}
	t.end()
}
