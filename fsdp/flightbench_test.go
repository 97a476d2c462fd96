package fsdp

import (
	"testing"
	"time"
)

// BenchmarkFlightRecorderOverhead measures the time that recording adds to each operation.
func BenchmarkFlightRecorderOverhead(b *testing.B) {
	p, err := NewPlan(flightOptions)
	if err != nil {
		b.Fatal(err)
	}
	r := &ring{epoch: time.Now()}
	r.open()
	o := &boundOp{parts: 1, step: 3}
	b.ReportAllocs()
	for b.Loop() {
		r.launch(&p.Micro[0], o, 0)
		r.Begin()
		r.End(nil)
	}
}
