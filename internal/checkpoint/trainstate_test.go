package checkpoint

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/safetensors"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestPruneIgnoresScoresOfEarlierRewards(t *testing.T) {
	run := t.TempDir()
	for i, loss := range []float64{-9, -8, -2, -1} { // the rewards changed at step 2
		g := record.GRPO{Before: &record.HeldOutReward{Step: i / 2 * 2}}
		save(t, run, Manifest{Step: i + 1, Metrics: map[string]float64{"eval_loss": loss}, GRPO: g})
	}
	must(t, Prune(t.Context(), run, 1, "eval_loss", false))
	if got, _ := List(t.Context(), run); len(got) != 2 || filepath.Base(got[1]) != Name(3) {
		t.Errorf("kept %v, want steps 4 and 3", got)
	}
}

// save commits a checkpoint whose tensor "x" holds its own indices, split at cuts.
func save(t *testing.T, run string, m Manifest, cuts ...int) string {
	staging := filepath.Join(run, StagingName(m.Step, 0))
	must(t, os.Mkdir(staging, 0o777))
	for i := range len(cuts) - 1 {
		var content bytes.Buffer
		f, err := WriteShard(&content, ShardName(i), []Range{{Tensor: "x", First: cuts[i], Len: cuts[i+1] - cuts[i]}},
			func(_ string, first, n int) ([]float32, error) { return indices(first, n), nil })
		must(t, err)
		must(t, os.WriteFile(filepath.Join(staging, f.Name), content.Bytes(), 0o666))
		m.Files = append(m.Files, f)
	}
	must(t, Commit(t.Context(), staging, m))
	return filepath.Join(run, Name(m.Step))
}

func indices(first, n int) []float32 {
	x := make([]float32, n)
	for i := range x {
		x[i] = float32(first + i)
	}
	return x
}

func TestReadAcrossBlocksAndShards(t *testing.T) {
	const total = 2*BlockLen + 50
	dir := save(t, t.TempDir(), Manifest{Step: 1}, 0, 7, BlockLen+20, total)
	m, err := Verify(t.Context(), dir)
	must(t, err)
	r := NewReader(m, InDir(t.Context(), dir))
	for _, c := range [][2]int{{0, total}, {6, 2}, {BlockLen, 30}, {total - 1, 1}} {
		got := make([]float32, c[1])
		must(t, r.Read("x", c[0], got))
		if !slices.Equal(got, indices(c[0], c[1])) {
			t.Errorf("wrong values in range %v", c)
		}
	}
	if r.Read("x", total, make([]float32, 1)) == nil {
		t.Error("read beyond the end")
	}
	f, err := safetensors.Open(filepath.Join(dir, ShardName(0)))
	must(t, err)
	defer f.Close()
	if x, _ := f.Tensor("x"); !bytes.Equal(x.Data, asBytes(indices(0, 7))) {
		t.Errorf("as safetensors, the shard holds %v", x.Data)
	}
}

func TestVerifyFindsFlippedBitInAnyByte(t *testing.T) {
	dir := save(t, t.TempDir(), Manifest{Step: 1}, 0, 3)
	for _, name := range []string{ManifestFile, ShardName(0)} {
		path := filepath.Join(dir, name)
		content, err := os.ReadFile(path)
		must(t, err)
		for i := range content {
			content[i] ^= 1
			must(t, os.WriteFile(path, content, 0o666))
			if _, err := Verify(t.Context(), dir); err == nil || !strings.Contains(err.Error(), name) {
				t.Fatalf("byte %d of %s: %v", i, name, err)
			}
			content[i] ^= 1
		}
		must(t, os.WriteFile(path, content, 0o666))
	}
}

func TestPrune(t *testing.T) {
	for _, c := range []struct {
		keep     int
		metric   string
		maximize bool
		want     []int
	}{{0, "", false, []int{4, 3, 2, 1}}, {2, "", false, []int{4, 3}}, {1, "loss", false, []int{4, 2}}, {2, "loss", true, []int{4, 3, 1}}} {
		run := t.TempDir()
		for i, loss := range []float64{9, 1, 8, 5} {
			save(t, run, Manifest{Step: i + 1, Metrics: map[string]float64{"loss": loss}})
		}
		must(t, Prune(t.Context(), run, c.keep, c.metric, c.maximize))
		got, _ := List(t.Context(), run)
		if !slices.EqualFunc(got, c.want, func(dir string, step int) bool { return filepath.Base(dir) == Name(step) }) {
			t.Errorf("%+v: kept %v", c, got)
		}
	}
}
