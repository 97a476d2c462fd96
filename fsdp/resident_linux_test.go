package fsdp

import (
	"bufio"
	"errors"
	"fmt"
	"os"
	"runtime/debug"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// measureMemory repeats a training step and measures the process's memory after step 5 and after
// the last step.
func measureMemory(e *Engine, steps int) (x memoryUsage, err error) {
	if err = trainSteps(e)(0, 5); err != nil {
		return x, err
	}
	if x.AtFive, err = resident(); err != nil {
		return x, err
	}
	if x.Allocated, err = stepAllocations(e, 5, steps, steps >= 80); err != nil {
		return x, err
	}
	x.AtEnd, err = resident()
	return x, err
}

// resident returns the process's resident anonymous and shared memory (RssAnon + RssShmem).
func resident() (bytes int64, err error) {
	debug.FreeOSMemory()
	f, err := os.Open("/proc/self/status")
	if err != nil {
		return 0, err
	}
	defer f.Close()
	found := 0
	lines := bufio.NewScanner(f)
	for lines.Scan() {
		var kind string
		var n int64
		if _, err := fmt.Sscanf(lines.Text(), "%s %d kB", &kind, &n); err == nil && (kind == "RssAnon:" || kind == "RssShmem:") {
			bytes += n << 10
			found++
		}
	}
	if err := lines.Err(); err != nil || found != 2 {
		return 0, errors.Join(err, errors.New("the system does not say how much memory a process has"))
	}
	return bytes, nil
}

// A leak of a few bytes per element and step would exceed these limits many times over.
func TestResidentMemoryMatchesPlanAndDoesNotGrow(t *testing.T) {
	testtier.Long(t)
	big := twoBlocks(true)
	big.Vocab, big.Hidden = 12_011, 132
	for what, c := range map[string]struct {
		Options
		sharing, steps int
	}{
		"a large plan, in shared memory":              {Options{Model: big, Mesh: Mesh{1, 2}, Strategy: FullShard}, 2, 8},
		"a large plan, all weights":                   {Options{Model: big, Mesh: Mesh{1, 2}, Strategy: NoShard, Offload: OffloadAll}, 2, 8},
		"a small plan, in shared memory":              {Options{Model: twoBlocks(true), Mesh: Mesh{1, 3}, Strategy: FullShard}, 3, 200},
		"a small plan, in shared memory of two nodes": {Options{Model: twoBlocks(true), Mesh: Mesh{1, 4}, Strategy: HybridShard}, 2, 200},
	} {
		t.Run(what, func(t *testing.T) {
			if c.Strategy == HybridShard {
				testtier.Full(t)
			}
			o := toTrain(c.Options)
			o.Seqs, o.SeqLen, o.Prefetch = 1, 7, 1
			p, err := NewPlan(o)
			if err != nil {
				t.Fatal(err)
			}
			for rank, s := range runRankProcesses(t, job{Options: o, Sharing: c.sharing, Steps: c.steps, Steady: true}) {
				x, peers := s.Taken, int64(c.sharing-1)*p.Arenas[device.Shared].Bytes
				// Overhead beyond the plan: the Go runtime, threads, connections and partly used pages.
				const slack = 16 << 20
				if took := x.AtFive - x.Before; took > p.Bytes()+peers+slack || took < p.Bytes()/2 {
					t.Errorf("rank %d takes %d bytes, the plan says %d, and %d of its peers' windows", rank, took, p.Bytes(), peers)
				}
				if grown := x.AtEnd - x.AtFive; grown > 4<<20 {
					t.Errorf("rank %d takes %d bytes more in step %d than in step 5", rank, grown, c.steps)
				}
				for site, n := range x.Allocated {
					// Progress messages between nodes are sent on a timer, not per step.
					if !strings.Contains(site, ".relayProgress:") && !strings.Contains(site, ".readControl:") {
						t.Errorf("rank %d: the steps allocate %d times in%s", rank, n, site)
					}
				}
			}
		})
	}
}
