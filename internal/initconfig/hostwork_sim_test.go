//go:build sim && cgo && linux

package initconfig_test

import (
	"flag"
	"fmt"
	"os"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"

	"github.com/gofsdp/gofsdp/internal/testutil/idlegpu"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

var rewrite = flag.Bool("rewrite", false, "rewrite testdata/hostwork*.txt")

// A hostJob runs on 2 × 4 idle L4s, and returns rank 0's phases. scale multiplies its rows.
type hostJob struct {
	name string
	run  func(t testing.TB, scale int) []hostPhase
}

var largeHostJobs = []hostJob{
	{"encoder", trainEncoder},
	{"kl", trainAllWeightsWithKL},
}

var hostJobs = []hostJob{
	{"chats", trainOnChats},
	{"grpo", trainWithGRPO},
	{"photos", trainOnPhotos},
	{"labels", evaluateLabels},
	{"choices", evaluateChoices},
	{"generate", generateFromFile},
}

// TestHostWorkAtRealSize pins what the host does between a GPU's passes, which neither the benchmarks
// on CPUs nor the predictor see. Round trips should grow with passes, and not with rows.
func TestHostWorkAtRealSize(t *testing.T) { compareHostWork(t, "testdata/hostwork.txt", hostJobs) }

func TestHostWorkWithEncoderAndKL(t *testing.T) {
	testtier.Full(t)
	compareHostWork(t, "testdata/hostwork_large.txt", largeHostJobs)
}

func compareHostWork(t *testing.T, file string, jobs []hostJob) {
	const row = "%-9v %-14v %7v %12v %9v %12v %12v %7v %5v\n"
	var got strings.Builder
	fmt.Fprintf(&got, row, "job", "phase", "passes", "round trips", "launches", "bytes up", "bytes down", "images", "late")
	for _, job := range jobs {
		for _, p := range job.run(t, 1) {
			used, late := p.images.count()
			fmt.Fprintf(&got, row, job.name, p.name, p.Passes, p.RoundTrips, p.Launches, p.Uploaded, p.Downloaded, used, late)
			if used > 0 && p.predicted > 0 {
				first, later := p.images.waits(t, p.predicted)
				t.Logf("%s, %s: %.2f s predicted; waits %v for the first photo, and %v for the other %d", job.name, p.name, p.predicted, first, later, used-1)
				if later.Seconds() > 0.1*p.predicted {
					t.Errorf("%s, %s: on the simulated clock, the GPU waits for over a tenth of its time", job.name, p.name)
				}
			}
		}
	}
	if *rewrite {
		failOn(t, os.WriteFile(file, []byte(got.String()), 0o666))
	}
	want, err := os.ReadFile(file)
	failOn(t, err)
	if got.String() != string(want) {
		t.Errorf("got\n%s\nwant\n%s\nif that is intended, pass -rewrite", &got, want)
	}
}

// BenchmarkHostWork prints rank 0's time on the host beside the predicted time of its GPU. It counts all CPU
// time of the rank's thread as not overlapped, and adds an assumed latency for each round trip.
func BenchmarkHostWork(b *testing.B) {
	const scale, roundTrip = 8, 100 * time.Microsecond
	for _, job := range slices.Concat(hostJobs, largeHostJobs) {
		b.Run(job.name, func(b *testing.B) {
			for b.Loop() {
				for _, p := range job.run(b, scale) {
					host := (p.cpu + time.Duration(p.RoundTrips)*roundTrip).Seconds()
					line := fmt.Sprintf("%s: host %.3f s in %d round trips", p.name, host, p.RoundTrips)
					if p.predicted > 0 {
						line += fmt.Sprintf(", GPU %.3f s (predicted): %.1f%%", p.predicted, 100*host/p.predicted)
					}
					b.Log(line)
				}
			}
		})
	}
}

// hostPhase is a rank's work in one phase of a job.
type hostPhase struct {
	name string
	idlegpu.Counts
	images    imageCalls
	cpu       time.Duration
	predicted float64 // seconds, or 0 if the phase has no prediction of its own
}

// idleRank measures the phases of one rank.
type idleRank struct {
	number int
	device *idlegpu.Device
	images imageCalls
	phases []hostPhase
	work   []float64 // see measureWork

	began time.Duration // the thread's CPU time at the start of the phase
}

// newIdleRanks returns ranks whose replies have that many of hubmodel's tokens on average.
func newIdleRanks(meanReply int) (ranks []*idleRank) {
	replies := idlegpu.Replies{Vocab: 94, MeanLength: meanReply, Stop: 259}
	for i := range simulatedRanks {
		ranks = append(ranks, &idleRank{number: i, device: idlegpu.New(replies, uint64(i))})
	}
	return ranks
}

// runIdleRanks gives each rank a thread, and returns the phases of the first.
func runIdleRanks(tb testing.TB, ranks []*idleRank, run func(*idleRank)) []hostPhase {
	runAll := func() {
		var wg sync.WaitGroup
		for _, r := range ranks {
			wg.Go(func() {
				runtime.LockOSThread()
				defer runtime.UnlockOSThread()
				run(r)
			})
		}
		wg.Wait()
	}
	if t, ok := tb.(*testing.T); ok { // on the real clock, a busy machine would add polls for GRPO's rewards
		synctest.Test(t, func(*testing.T) { runAll() })
	} else {
		runAll()
	}
	return ranks[0].phases
}

// must panics, because the other ranks would wait for this one forever.
func (r *idleRank) must(err error) {
	if err != nil {
		panic(fmt.Sprintf("rank %d: %v", r.number, err))
	}
}

func (r *idleRank) threadTime() time.Duration {
	var now unix.Timespec
	r.must(unix.ClockGettime(unix.CLOCK_THREAD_CPUTIME_ID, &now))
	return time.Duration(now.Nano())
}

func (r *idleRank) beginPhase() {
	r.device.Counts = idlegpu.Counts{}
	r.images = nil
	r.began = r.threadTime()
}

// endPhase records the phase, unless it ran no pass, and begins the next.
func (r *idleRank) endPhase(name string, predicted float64) {
	if r.device.Counts.Passes > 0 {
		r.phases = append(r.phases, hostPhase{name, r.device.Counts, r.images, r.threadTime() - r.began, predicted})
	}
	r.beginPhase()
}
