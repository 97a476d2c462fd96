package fsdp

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/gofsdp/gofsdp/device"
)

// randomCopies returns a plan with one buffer, within which Norm copies on random streams.
func randomCopies(random *rand.Rand) *Plan {
	p := &Plan{}
	all := p.keep("all", Activations, device.F32, 32)
	for range 20 {
		n := 1 + random.Int64N(8)
		op := &device.Copy{Src: all.Slice(random.Int64N(all.Len-n), n), Dst: all.Slice(random.Int64N(all.Len-n), n), N: int(n)}
		p.Norm.Steps = append(p.Norm.Steps, Step{Op: op, Stream: Stream(max(random.IntN(8)-5, 0))})
	}
	return p
}

func tensorsOverlap(a, b device.Tensor) bool {
	return a.Off < b.Off+b.Bytes() && b.Off < a.Off+a.Bytes()
}

// The verifier uses the same tracker as the planner, so it would miss the tracker's bugs.
func TestAccessTrackerEqualsPairwiseComparison(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 0))
	for range 100 {
		p := randomCopies(random)
		tracker := accessTracker{plan: p}
		for i, s := range p.Norm.Steps {
			var want vectorClock
			for j, earlier := range p.Norm.Steps[:i] {
				a, b := s.Op.(*device.Copy), earlier.Op.(*device.Copy)
				conflict := tensorsOverlap(a.Src, b.Dst) || tensorsOverlap(a.Dst, b.Dst) || tensorsOverlap(a.Dst, b.Src)
				if conflict && earlier.Stream != s.Stream {
					want[earlier.Stream] = j + 1
				}
			}
			if got := tracker.visit(i, &s); got != want {
				t.Fatalf("step %d conflicts with %v, want %v", i, got, want)
			}
		}
	}
}

func TestSketchedStepsWaitForWritersOnOtherStreams(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 0))
	for range 100 {
		p := randomCopies(random)
		p.Update.Steps = randomCopies(random).Norm.Steps // it must ignore the writes of Norm
		p.orderByDataFlow()
		steps := p.Update.Steps
		for i, s := range steps {
			var want []int
			op := s.Op.(*device.Copy)
			for _, x := range []device.Tensor{op.Src, op.Dst} {
				for j, earlier := range slices.Backward(steps[:i]) {
					written := earlier.Op.(*device.Copy).Dst
					if tensorsOverlap(x, written) && earlier.Stream != s.Stream && !slices.Contains(want, j) {
						want = append(want, j)
					}
					if written.Off <= x.Off && x.Off+x.Bytes() <= written.Off+written.Bytes() {
						break
					}
				}
			}
			if !slices.Equal(s.Waits, want) {
				t.Fatalf("step %d waits for %v, want %v", i, s.Waits, want)
			}
		}
	}
}
