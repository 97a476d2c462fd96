package fsdp

import (
	"reflect"
	"slices"
	"testing"
)

func TestLaterPlansDoNotChangeEarlierOnes(t *testing.T) {
	contents := func(p *Plan) (all []any) {
		for _, prog := range p.Programs() {
			all = append(all, slices.Clone(prog.Steps))
		}
		return append(all, slices.Clone(p.Buffers), p.Arenas)
	}
	for name, build := range map[string]func(Options) (*Plan, error){"plan": NewPlan, "sketch": Sketch} {
		mustBuild := func(strategy Strategy) *Plan {
			o := toTrain(pipelineOptions(small(true), 2, 2))
			o.Strategy = strategy
			p, err := build(o)
			if err != nil {
				t.Fatal(err)
			}
			return p
		}
		first := mustBuild(FullShard)
		want := contents(first)
		mustBuild(Pipeline)
		mustBuild(NoShard)
		if !reflect.DeepEqual(contents(first), want) {
			t.Errorf("a later %s has changed the first", name)
		}
		if !reflect.DeepEqual(contents(mustBuild(FullShard)), want) {
			t.Errorf("a %s depends on the earlier ones", name)
		}
	}
}
