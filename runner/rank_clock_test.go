package runner

import (
	"math/rand/v2"
	"testing"
	"time"

	"github.com/gofsdp/gofsdp/internal/checkpoint"
)

// clockRun simulates a run under every: auto.
type clockRun struct {
	adapter                       bool
	steps, evalEvery              int
	step, evaluation, save, pause time.Duration
}

// simulate returns the most work that a lost node could cost, the number of saves and the run's duration.
func (r clockRun) simulate() (worstLoss time.Duration, saves int, total time.Duration) {
	var now time.Time
	var pause time.Duration
	c, nextCheck := checkpointClock{}, 0
	for step := 1; step < r.steps; step++ {
		evaluated, evaluatesNext := step%r.evalEvery == 0, (step+1)%r.evalEvery == 0
		now = now.Add(r.step)
		if evaluated {
			now = now.Add(r.evaluation)
		}
		c.observe(now, r.step, evaluated)
		if step < nextCheck && !evaluated && !evaluatesNext {
			continue
		}
		worstLoss = max(worstLoss, now.Sub(c.since))
		nextCheck = step + c.stepsUntilAuto(checkpoint.AutoInterval(r.adapter, r.save, pause), r.save, r.steps-step, evaluatesNext)
		if nextCheck == step {
			worstLoss = max(worstLoss, now.Sub(c.since)+r.save)
			saves = saves + 1
			pause = r.pause
			now = now.Add(r.pause)
			c.since, c.stepEnded = now, now
		}
	}
	return worstLoss, saves, now.Sub(time.Time{})
}

func TestAutoCheckpointsBoundAdapterLoss(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	upTo := func(seconds int) time.Duration { return time.Duration(1+random.IntN(1000*seconds)) * time.Millisecond }
	for range 500 {
		r := clockRun{
			adapter:    true,
			steps:      2000,
			evalEvery:  1 + random.IntN(200),
			step:       upTo(1 + random.IntN(60)),
			evaluation: upTo(30),
			save:       upTo(100),
		}
		if loss, _, _ := r.simulate(); loss > 5*time.Minute {
			t.Fatalf("%+v loses %v", r, loss)
		}
	}
	long := clockRun{adapter: true, steps: 2000, evalEvery: 50, step: time.Second, evaluation: 3 * time.Minute, save: 15 * time.Second}
	if loss, _, _ := long.simulate(); loss > 5*time.Minute {
		t.Errorf("with long evaluations, a run loses %v", loss)
	}
}

func TestAutoCheckpointsLimitPauses(t *testing.T) {
	for _, gigabytes := range []int64{1, 25, 143, 500} {
		save := checkpoint.AssumedSaveTime(gigabytes * 1e9)
		_, saves, total := clockRun{steps: 100_000, evalEvery: 100, step: 9 * time.Second, save: save, pause: save}.simulate()
		if paused := time.Duration(saves) * save; saves == 0 || paused > total/10 {
			t.Errorf("%d GB: %d saves pause %v of %v", gigabytes, saves, paused, total)
		}
	}
	for minutes, want := range map[int]int{9: 0, 32: 0, 35: 1} {
		slowSaves := clockRun{steps: 60 * minutes, evalEvery: 100, step: time.Second, save: 190 * time.Second}
		if _, saves, _ := slowSaves.simulate(); saves != want {
			t.Errorf("a run of %d minutes saved %d times, want %d", minutes, saves, want)
		}
	}
}

func TestCheckpointClockWithUnevenSteps(t *testing.T) {
	for stallEvery := 2; stallEvery < 12; stallEvery++ {
		var c checkpointClock
		for step, nextCheck := 1, 1; nextCheck >= step; step++ {
			took := 20 * time.Millisecond
			if step > 100 && step%stallEvery == 0 {
				took = 2 * time.Second
			}
			c.observe(c.stepEnded.Add(took), took, false)
			if step == nextCheck {
				nextCheck += c.stepsUntil(4 * time.Minute)
			}
		}
		if late := c.stepEnded.Sub(c.since) - 4*time.Minute; late > 4*time.Second {
			t.Errorf("with a stall every %d steps, the save is %v late", stallEvery, late)
		}
	}
}
