package runner

import (
	"fmt"
	"testing"
	"time"

	"github.com/gofsdp/gofsdp/internal/base/progress"
	"github.com/gofsdp/gofsdp/internal/record"
)

func TestPhaseTimerChargesEachSecondOnce(t *testing.T) {
	timer := newPhaseTimer(time.Unix(0, 0))
	for _, c := range []struct {
		second int64
		rank   int
		event
	}{
		{3, 0, event{TimedPhase: progress.Download}},
		{4, 4, event{TimedPhase: progress.Download}},
		{10, 0, event{TimedPhase: progress.Load}},
		{20, 4, event{TimedPhase: progress.Load}}, // the slower node
		{25, 0, event{TimedPhase: progress.Training}},
		{27, 0, event{Eval: &evaluation{}}},
		{37, 0, event{Step: &record.StepReport{}}},
		{38, 2, event{Shard: &savedShard{}}},
		{39, 0, event{Eval: &evaluation{}}},
		{39, 0, event{TimedPhase: progress.Checkpoints}},
		{40, 0, event{TimedPhase: progress.Export}},
		{46, 0, event{ended: true}},
	} {
		timer.observe(time.Unix(c.second, 0), c.rank, c.event)
	}
	if got, want := fmt.Sprint(timer.times), "[{startup 3} {download 17} {load 5} {training 10} {evaluation 4} {samples 0} {checkpoints 1} {export 6}]"; got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
}
