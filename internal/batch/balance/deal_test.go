package balance

import (
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"

	"github.com/gofsdp/gofsdp/internal/data/packed"
)

// pack returns examples with these rows, which follow a shared prefix unless it has no rows.
func pack(prefix packed.Prefix, rows ...int) (s packed.Sequence) {
	for _, n := range rows {
		x := packed.Example{Rows: prefix.Rows + n}
		if prefix.Rows > 0 {
			x.Prefixes = []packed.Prefix{prefix}
		}
		x.Shared = sharedRows(s, &x)
		s = append(s, x)
	}
	return s
}

func TestPacksBalancesRows(t *testing.T) {
	var none packed.Prefix
	image, other := packed.Prefix{ID: 1, Rows: 50}, packed.Prefix{ID: 2, Rows: 50}
	for _, c := range []struct {
		name  string
		packs []packed.Sequence
		want  []int // rows by rank
	}{
		{"unequal lengths", []packed.Sequence{pack(none, 50, 40), pack(none, 10, 20)}, []int{60, 60}},
		{"an idle rank", []packed.Sequence{pack(none, 30, 20, 10)}, []int{30, 30}},
		{"one example per rank stays", []packed.Sequence{pack(none, 10), pack(none, 90)}, []int{10, 90}},
		{"a gain of 1% is not taken", []packed.Sequence{pack(none, 49, 49), pack(none, 50, 50)}, []int{98, 100}},
		{"each rank pays for a prefix once", []packed.Sequence{pack(image, 20, 20), pack(image, 5, 5)}, []int{75, 75}},
		{"a prefix is not repeated at a loss", []packed.Sequence{pack(other, 5, 5), pack(image, 20, 20)}, []int{60, 90}},
	} {
		l := Grid{Ranks: 2, MicroBatches: 1, Seqs: 1, SeqLen: 100}.Packs(c.packs, false)
		if got := []int{l[0][0].Rows(), l[1][0].Rows()}; !slices.Equal(got, c.want) {
			t.Errorf("%s: the ranks have %v rows, want %v", c.name, got, c.want)
		}
	}
}

func TestBalanceAlignsThePipelinesHalves(t *testing.T) {
	long, short := pack(packed.Prefix{}, 90), pack(packed.Prefix{}, 20)
	g := Grid{Ranks: 2, MicroBatches: 1, Seqs: 2, SeqLen: 100, Halves: true}
	if got := g.Balance(Layout{{long, short}, {short, long}}); !reflect.DeepEqual(got, Layout{{long, short}, {long, short}}) {
		t.Errorf("got %v, want the long examples in one half", got)
	}
}

// randomLayout returns a layout of examples with nested prefixes, and their number. Their IDs count from 0.
func randomLayout(r *rand.Rand, g Grid) (l Layout, n int) {
	l = g.Empty()
	for _, sequences := range l {
		for seq := range sequences {
			for range r.IntN(8) {
				inner := r.IntN(4)
				prefixes := []packed.Prefix{{ID: inner / 2, Rows: 10}, {ID: 2 + inner, Rows: 20}}[:r.IntN(3)]
				x := packed.Example{ID: n, Rows: 10*len(prefixes) + 1 + r.IntN(1+r.IntN(80)), Prefixes: prefixes}
				x.Shared = sharedRows(sequences[seq], &x)
				if sequences[seq].Rows()+x.Rows-x.Shared <= g.SeqLen {
					sequences[seq] = append(sequences[seq], x)
					n++
				}
			}
		}
	}
	return l, n
}

func TestBalanceKeepsExamplesAndCapacity(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	var rowsBefore, rowsAfter int
	for range 500 {
		g := Grid{Ranks: 2 + r.IntN(7), MicroBatches: 1 + r.IntN(3), Seqs: 1 + r.IntN(3), SeqLen: 100 + r.IntN(200)}
		g.Halves = g.Seqs > 1 && r.IntN(2) == 0
		l, n := randomLayout(r, g)
		dealt := g.Balance(l)
		if !reflect.DeepEqual(dealt, g.Balance(l)) {
			t.Fatalf("%+v: a second call gives another layout", g)
		}
		counts := make([]int, n)
		for _, s := range slices.Concat(dealt...) {
			for i, x := range s {
				counts[x.ID]++
				if s.Rows() > g.SeqLen || x.Shared != sharedRows(s[:i], &x) {
					t.Fatalf("%+v: invalid sequence %v", g, s)
				}
			}
		}
		if !slices.Equal(counts, slices.Repeat([]int{1}, n)) {
			t.Fatalf("%+v: the examples occur %v times", g, counts)
		}
		before, after := g.measure(l), g.measure(dealt)
		if after.busiest > before.busiest || after.lockstep > before.lockstep {
			t.Fatalf("%+v: the load grows from %+v to %+v", g, before, after)
		}
		rowsBefore += before.total
		rowsAfter += after.lockstep * g.Ranks
	}
	if ratio := float64(rowsAfter) / float64(rowsBefore); ratio > 1.05 {
		t.Errorf("the ranks wait for %.2f times the mean rank's rows", ratio)
	}
}

func TestBalanceSpreadsImages(t *testing.T) {
	image, text := packed.Example{Rows: 50, ImageRows: 40, ImageEnd: 45}, packed.Example{Rows: 50}
	g := Grid{Ranks: 2, MicroBatches: 1, Seqs: 1, SeqLen: 100, ImageCost: 150}
	if got := g.Balance(Layout{{{image, image}}, {{text, text}}}); !reflect.DeepEqual(got, Layout{{{image, text}}, {{image, text}}}) {
		t.Errorf("got %v, want one image on each rank", got)
	}
	if before, after := g.encoding(&image, 5), g.encoding(&image, 45); before != 60 || after != 0 {
		t.Errorf("an image costs %d rows after a shared text, and %d if it is shared itself; want 60 and 0", before, after)
	}
}

func TestSmallImagesKeepRowsBalanced(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	g := Grid{Ranks: 8, MicroBatches: 1, Seqs: 1, SeqLen: 8192, ImageCost: 30}
	for range 20 {
		l := g.Empty()
		for i := range 40 {
			image := 16 + random.IntN(16)
			l[i%8][0] = append(l[i%8][0], packed.Example{Rows: image + random.IntN(1000), ImageRows: image, ImageEnd: image})
		}
		if m := g.measure(g.Balance(l)); float64(m.busiest*g.Ranks) > 1.07*float64(m.total) {
			t.Errorf("the busiest of 8 ranks has %d of %d rows", m.busiest, m.total)
		}
	}
}
