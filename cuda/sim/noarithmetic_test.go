//go:build sim && cgo && linux

package sim_test

import (
	"bytes"
	"testing"

	"github.com/gofsdp/gofsdp/cuda/sim"
)

func TestNoArithmeticMovesOnlySmallTransfers(t *testing.T) {
	r := ready(t, sim.Config{NoArithmetic: true})
	small, large := bytes.Repeat([]byte{7}, 64<<10), bytes.Repeat([]byte{7}, 64<<10+1)
	r.expect(r.upload(small), small)
	r.expect(r.upload(large), make([]byte, 16))
	r.noFaults()
}

func TestNoArithmeticChecksBounds(t *testing.T) {
	const n = 128 << 10
	r := ready(t, sim.Config{NoArithmetic: true})
	r.want(r.MemcpyDtoDAsync(r.alloc(n), r.alloc(n+1), n+1, r.stream), sim.InvalidValue)
	r.why("past the end")
}
