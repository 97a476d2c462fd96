package kernels

import (
	"bytes"
	goflag "flag"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"testing"
	"text/tabwriter"

	"github.com/gofsdp/gofsdp/cuda/sim/ptx"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

var update = goflag.Bool("update", false, "write work.txt")

// countedPass is the recordTrials pass, and so the set of seeds, whose execution counts are in work.txt.
const countedPass = 0

// A correct kernel can still be slow: it may use scalar instead of vector accesses, visit an extra tile, or store
// redundantly from every lane. So work.txt records each kernel's instruction and byte counts on the test operations,
// and its diff shows the cost of a source or compiler change.
func TestInstructionAndByteCountsMatchGoldenWorkFile(t *testing.T) {
	testtier.Long(t)
	work := map[string]*ptx.Stats{}
	for _, c := range recordTrials(t, countedPass, verifying) {
		if c.traps {
			continue // how much other blocks execute before a trap is unspecified
		}
		if !isSelected(c.op) {
			continue
		}
		launches, err := Lower(c.op)
		if err != nil {
			t.Fatal(err)
		}
		memory, _ := regionsOf(c.op)
		multiply := integerGEMMs(c.op, memory)
		for _, l := range launches {
			if err := multiply(l); err != nil {
				t.Fatal(err)
			}
			k, err := interpreted(l.Kernel)
			if err != nil {
				t.Fatal(err)
			}
			if work[l.Kernel] == nil {
				work[l.Kernel] = &ptx.Stats{}
			}
			how := ptx.Launch{Grid: l.Grid, Block: l.Block, Shared: int(l.Shared), Args: l.Args, Limit: 1 << 22, Stats: work[l.Kernel]}
			if err := k.Run(how, memory); err != nil {
				t.Fatal(err)
			}
		}
	}
	var table bytes.Buffer
	w := tabwriter.NewWriter(&table, 0, 0, 2, ' ', tabwriter.AlignRight)
	fmt.Fprintln(w, "instructions\tby lanes\tproducts\tbytes read\twritten\t  kernel")
	for _, k := range All() {
		s := work[k.Name]
		if !slices.Contains(selectedModules(), k.Module) {
			continue
		} else if s == nil {
			t.Errorf("no test runs %s", k.Name)
			continue
		}
		writeWork(w, s, k.Name)
	}
	writeSharedPrefixWork(t, w)
	writeCacheReadings(t, w)
	writeNF4Work(t, w)
	writeWindowWork(t, w)
	w.Flush()
	isPartial := len(selectedModules()) < len(Modules())
	if *update && !isPartial {
		if err := os.WriteFile("work.txt", table.Bytes(), 0o666); err != nil {
			t.Fatal(err)
		}
	}
	got, want := unpaddedLines(table.String()), unpaddedLines(readFile(t, "work.txt"))
	for _, l := range want {
		if !slices.Contains(got, l) && !isPartial {
			t.Errorf("- %s", l)
		}
	}
	for _, l := range got {
		if !slices.Contains(want, l) {
			t.Errorf("+ %s", l)
		}
	}
	if t.Failed() {
		t.Log("if the change is intended, run go test ./cuda/kernels -run Work -update and explain it in the commit")
	}
}

func writeWork(w io.Writer, s *ptx.Stats, name string) {
	fmt.Fprintf(w, "%d\t%d\t%d\t%d\t%d\t  %s\n", s.Instructions, s.LaneInstructions, s.Mma, s.Read, s.Written, name)
}

// unpaddedLines returns the lines of a table with one space between cells, since a column's width depends on all rows.
func unpaddedLines(table string) (lines []string) {
	for line := range strings.Lines(table) {
		lines = append(lines, strings.Join(strings.Fields(line), " "))
	}
	return lines
}
