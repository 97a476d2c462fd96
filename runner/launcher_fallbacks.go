package runner

import (
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/planner/fallback"
)

// watchFaults passes an event to the watch. A rank goes on by itself after a refused graph.
func (c *coordinator) watchFaults(e event) {
	switch {
	case e.Step != nil:
		c.faults.Step(e.Step.Step)
	case e.Output != nil && e.Output.Reply != nil:
		c.faults.Reply()
	case e.Record != nil:
		c.faults.Drafting = e.Record.Drafts != nil
	case e.Fault == nil:
	case e.Fault.Kind == fallback.Graphs:
		if next := fallback.List(c.rec.Fallbacks).ForGraphs(e.Fault.Error); next != nil {
			c.warnf("%s; continuing%s", e.Fault.Error, c.fallBack(next))
		}
	default:
		c.faults.Fault(*e.Fault)
	}
}

// fallBack records fallbacks, and returns a clause that names them.
func (c *coordinator) fallBack(next fallback.List) string {
	if next == nil {
		return ""
	}
	var changes []string
	for _, f := range next {
		f.Attempt = c.attempt().Number
		c.rec.Fallbacks, changes = append(c.rec.Fallbacks, f), append(changes, f.Change)
	}
	_ = c.writeRecord() // finish reports a disk that stays unwritable
	return " with " + strings.Join(changes, " and ")
}

// inheritFallbacks gives the next attempt the run's fallbacks, and those of another run's checkpoint.
func (c *coordinator) inheritFallbacks() {
	c.spec.Workarounds = c.faults.Variables
	saved := &c.spec.Resume
	if c.rec.Fallbacks == nil {
		c.rec.Fallbacks = slices.Clone(saved.Fallbacks)
	}
	if c.spec.Fallbacks = slices.Clone(c.rec.Fallbacks); c.spec.Fallbacks.Outdates(saved.Fallbacks) {
		saved.Auto = nil
	}
}

// strategy returns that of the current attempt, as far as its ranks have reported it.
func (c *coordinator) strategy() string {
	strategy, _ := c.rec.Strategy.Get()
	return strategy
}
