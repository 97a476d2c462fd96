package fallback

import (
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/config"
)

func TestRepeatedGPUFaultsSelectFallbacks(t *testing.T) {
	// Each attempt completes the step of its digit, and ends with its fault.
	for _, c := range []struct{ set, attempts, want string }{
		{"", "0hang 0hang 0hang 0hang", "|graphs overlap |pipeline ||"},
		{"", "5hang 5hang", "|graphs overlap |"},
		{"", "1hang 2hang 3hang", "|||"},
		{"", "0 0 0hang", "|||"},
		{"", "0memory 0memory 0memory", "memory free|memory free||"},
		{"scaling.graphs=on", "0hang 0hang", "|overlap |"},
		{"scaling.sharding.strategy=pipeline scaling.sharding.overlap=full", "0memory 0hang 0hang 0hang", "||graphs ||"},
	} {
		var cfg config.Config
		b := config.Bind(&cfg)
		for set := range strings.FieldsSeq("scaling.num_workers=2 scaling.sharding.strategy=auto " + c.set) {
			b.Set(set)
		}
		var w Watch
		var taken List
		got := ""
		for attempt := range strings.FieldsSeq(c.attempts) {
			w.Step(int(attempt[0] - '0'))
			w.Fault(Fault{Kind: attempt[1:]})
			next, isFailure := w.End(taken, cfg.Scaling, "pipeline")
			for _, f := range next {
				got, taken = got+f.Kind+" ", append(taken, f)
			}
			if !isFailure {
				got += "free"
			}
			got += "|"
		}
		if got != c.want {
			t.Errorf("%+v: got %q", c, got)
		}
	}
}

func TestFallbacksTurnDraftsOff(t *testing.T) {
	s := config.Scaling{Workers: 1, Graphs: "off", Speculation: auto} // no other fallback is possible
	for _, kind := range []string{Memory, Hang} {
		w := Watch{Drafting: true}
		var taken List
		for range 3 {
			w.Fault(Fault{Kind: kind})
			next, _ := w.End(taken, s, "no_shard")
			taken = append(taken, next...)
		}
		if len(taken) != 1 || taken[0].Change != "scaling.speculation: off" {
			t.Errorf("three faults of kind %s led to %+v", kind, taken)
		}
	}
	for _, taken := range []List{nil, {{Kind: Drafts}}, {{Kind: Graphs}}, {{Kind: Memory}}} {
		changed := s
		taken.Apply(&changed, nil)
		if (changed.Speculation == auto) != (taken == nil) {
			t.Errorf("after %+v, scaling.speculation is %s", taken, changed.Speculation)
		}
	}
}
