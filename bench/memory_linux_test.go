package bench

import "testing"

func TestMemoryTrackerMeasuresPeakRSSBetweenBeginAndEnd(t *testing.T) {
	allocate := func() {
		b := make([]byte, 64<<20)
		for i := range b {
			b[i] = 1
		}
		sink = b
	}
	var before, during memoryTracker
	before.begin()
	if !before.known {
		t.Skip("this process may not write /proc/self/clear_refs")
	}
	if err := before.end(); err != nil {
		t.Fatal(err)
	}
	during.begin()
	allocate()
	if err := during.end(); err != nil {
		t.Fatal(err)
	}
	if more := during.peak - before.peak; before.peak < 1<<20 || more < 32<<20 {
		t.Errorf("%d bytes, and %d more after allocating 64 MiB", before.peak, more)
	}
	sink = nil
}

var sink []byte // keeps the compiler from eliminating the test's allocation
