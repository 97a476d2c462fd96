package train

import (
	"math"
	"math/rand/v2"
	"testing"
)

func noStops(int32) bool { return false }

func TestUnusedRows(t *testing.T) {
	const vocab, firstUnused, token = 100, 70, 75
	for _, c := range []struct {
		name           string
		spacing, moved float32 // among unused rows; of the token's row from their center
		inBase, inChat bool    // it is untrained
	}{
		{"equal rows", 0, 0, true, true},
		{"equal but for rounding", 0, 0.005, true, true},
		{"in a loose cluster", 0.06, 0.05, true, true},
		{"learned in post-training", 0.01, 0.035, true, false},
		{"pretrained", 0.01, 0.5, false, false},
	} {
		// Each row leaves a common center in a direction of its own.
		table := tokenRows{Vocab: vocab, IsStop: noStops, Row: func(id int32) []float32 {
			row := make([]float32, vocab+1)
			row[vocab] = 1
			switch {
			case id == token:
				row[id] = c.moved
			case id >= firstUnused:
				row[id] = c.spacing / math.Sqrt2
			default:
				row[id] = 1
			}
			return row
		}}
		for pretrainedOnly, want := range map[bool]bool{true: c.inBase, false: c.inChat} {
			table.PretrainedOnly = pretrainedOnly
			if table.Untrained(token) != want {
				t.Errorf("%s, PretrainedOnly %t: Untrained should be %t", c.name, pretrainedOnly, want)
			}
		}
	}
}

func TestZeroRowsAreUnused(t *testing.T) {
	table := tokenRows{Vocab: 2, IsStop: noStops, Row: func(int32) []float32 { return make([]float32, 4) }}
	if !table.Untrained(0) {
		t.Error("a row of zeros counts as trained")
	}
}

func TestSingleAddedRowIsUntrained(t *testing.T) {
	const vocab, width = 3 * meanSample, 32
	random := rand.New(rand.NewPCG(1, 2))
	for _, offset := range []float32{0, 1} { // real tables have a common direction
		rows, mean := make([][]float32, vocab+1), make([]float32, width)
		for id := range vocab {
			for i := range width {
				rows[id] = append(rows[id], offset+float32(random.NormFloat64()))
				mean[i] += rows[id][i] / vocab
			}
		}
		for name, added := range map[string][]float32{"mean": mean, "zero": make([]float32, width)} {
			rows[vocab] = added
			table := tokenRows{Vocab: vocab + 1, IsStop: noStops, Row: func(id int32) []float32 { return rows[id] }}
			if !table.Untrained(vocab) || table.Untrained(vocab-1) {
				t.Errorf("offset %g: only the %s row should be untrained", offset, name)
			}
		}
	}
}
