package runner

import (
	"math"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/record"
)

func TestFirstLossWarning(t *testing.T) {
	const vocab = 248320 // a uniform guess has the loss 12.42
	for loss, want := range map[float64]bool{2.1: false, 9: false, 11: true, 12.4: true, 20: true, math.NaN(): false} {
		var s record.StepReport
		s.Loss = loss
		s.Targets = 1000
		s.Examples = 10
		if got := firstLossWarning(s, vocab); (got != "") != want || strings.Contains(got, "short") {
			t.Errorf("loss %g: the warning is %q", loss, got)
		}
	}
}
