package peft

import (
	"testing"

	"github.com/gofsdp/gofsdp/model"
)

// Merged weights keep their bits from release to release.
func TestAddUpdateSumsInRankOrder(t *testing.T) {
	for rank := 1; rank <= 9; rank++ {
		m := model.AdapterModule{Name: "m", In: 2100, Out: 3, Rank: rank, Scale: 2}
		tensors := randomTensors(&model.AdapterSpec{Modules: []model.AdapterModule{m}})
		a := tensors[m.A()]
		b := tensors[m.B()]
		got := make([]float32, m.In*m.Out)
		addUpdate(got[:77], 0, m, a, b)
		addUpdate(got[77:], 77, m, a, b)
		for i := range got {
			var sum float32
			for k := range rank {
				sum += b[i/m.In*rank+k] * a[k*m.In+i%m.In]
			}
			if got[i] != 2*sum {
				t.Fatalf("rank %d: element %d is %g, want %g", rank, i, got[i], 2*sum)
			}
		}
	}
}
