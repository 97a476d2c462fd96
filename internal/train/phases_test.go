package train

import "testing"

func TestPeriodicEvaluationsCountsThoseOfTheLoop(t *testing.T) {
	for every := range 5 {
		for steps := 1; steps < 10; steps++ {
			s, want := Settings{EvalEvery: every}, 0
			for step := 1; step <= steps; step++ {
				if s.evaluatesAfter(step, steps) {
					want++
				}
			}
			if got := s.PeriodicEvaluations(steps); got != want {
				t.Errorf("eval_every %d in %d steps: counted %d, but the loop makes %d", every, steps, got, want)
			}
		}
	}
}
