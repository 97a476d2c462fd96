package scenario

import (
	"fmt"
	"math"
	"regexp"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/train"
	"github.com/gofsdp/gofsdp/model"
)

// maxRanks and maxMB keep a typo in a scenario file from exhausting the machine.
const (
	maxRanks = 64
	maxMB    = 1 << 20
)

// check validates the scenario and calls report with the YAML key of each error.
func (s *Scenario) check(report func(key, format string, args ...any)) {
	for _, text := range []struct{ key, value, is string }{
		{"title", s.Title, "what is measured, in a few words"},
		{"compared", s.Compared, "what is compared"},
		{"counted", s.Counted, "how it is counted"},
		{"fair", s.Fair, "why that is fair"},
	} {
		if text.value == "" {
			report(text.key, "is missing; describe %s", text.is)
		}
	}
	if s.Rounds < 1 {
		report("rounds", "is %d; each side runs once per round, and a reliable result needs at least 5 rounds", s.Rounds)
	}
	s.Work.check(report)
	s.checkSides(report)
	for i, r := range s.Ratios {
		key := index("ratios", i)
		of, against := s.checkName(key+".of", r.Of, report), s.checkName(key+".against", r.Against, report)
		if of && against && strings.HasSuffix(r.Against, "*") && !strings.HasSuffix(r.Of, "*") {
			report(key+".against", `matches several cases, but "of" matches one; name a case, or use * in both`)
		}
		if r.Of == r.Against {
			report(key+".against", "is compared with itself; name another side or case")
		}
		better := 1.0
		switch r.By {
		case BySpeed:
		case ByMemory:
			better = -1
		default:
			report(key+".by", "is %q; write %s or %s", r.By, BySpeed, ByMemory)
		}
		checkTargets(key, r.Firm, r.Aim, better, report)
	}
	for i, sh := range s.Shares {
		key := index("shares", i)
		s.checkName(key+".of", sh.Of, report)
		checkTargets(key, sh.Firm, sh.Aim, 1, report)
	}
	if s.Agree < 0 || s.Agree > 0 && s.Work.Kind != Steps {
		report("agree", "is %v; set the maximum relative difference between training losses, or omit it", s.Agree)
	}
}

func (s *Scenario) checkSides(report func(key, format string, args ...any)) {
	if len(s.Sides) == 0 {
		report("sides", "is empty; name the programs that are compared, each with its command")
	}
	for i, side := range s.Sides {
		key := index("sides", i)
		switch {
		case side.Name == "" || strings.ContainsAny(side.Name, "/*"):
			report(key+".name", "is %q; name the side, without / and *", side.Name)
		case slices.ContainsFunc(s.Sides[:i], func(o Side) bool { return o.Name == side.Name }):
			report(key+".name", "duplicates %q; side names must be unique", side.Name)
		}
		if len(side.Command) == 0 || side.Command[0] == "" {
			report(key+".command", "is empty; write the program and its arguments as a list")
		}
		switch {
		case s.Work.Kind == Startup && side.Marker == "":
			report(key+".marker", "is missing; write a regular expression for the output line that ends startup")
		case s.Work.Kind != Startup && side.Marker != "":
			report(key+".marker", "only applies to work of kind %s; remove it", Startup)
		}
		if _, err := regexp.Compile(side.Marker); err != nil {
			report(key+".marker", "is not a valid regular expression: %v", err)
		}
	}
}

// check validates the workload. Each kind of work requires its own keys and rejects the
// others.
func (w *Work) check(report func(key, format string, args ...any)) {
	kinds := []string{Steps, Collectives, Operations, Startup}
	if !slices.Contains(kinds, w.Kind) {
		report("work.kind", "is %q; write one of %s", w.Kind, strings.Join(kinds, ", "))
		return
	}
	trains := w.Kind == Steps || w.Kind == Operations
	for _, n := range []struct {
		key    string
		value  int
		needed bool
		limit  int
	}{
		{"work.length", w.Length, trains, 1 << 20},
		{"work.sequences", w.Sequences, trains, 1 << 16},
		{"work.ranks", w.Ranks, true, maxRanks},
		{"work.threads", w.Threads, w.Kind != Startup, maxRanks},
		{"work.timed", w.Timed, w.Kind != Startup, 1 << 16},
	} {
		switch {
		case n.needed && (n.value < 1 || n.value > n.limit):
			report(n.key, "is %d; for work of kind %s write a number from 1 to %d", n.value, w.Kind, n.limit)
		case !n.needed && n.value != 0:
			report(n.key, "does not apply to work of kind %s; remove it", w.Kind)
		}
	}
	switch {
	case w.Kind == Collectives && w.Ranks == 1:
		report("work.ranks", "is 1; collectives need at least 2")
	case w.Kind == Operations && w.Ranks > 1:
		report("work.ranks", "is %d; operations are measured on 1", w.Ranks)
	}
	if w.Warm < 0 || w.Warm > 0 && w.Kind == Startup {
		report("work.warm", "is %d; set the number of warmup repetitions (0 for startup)", w.Warm)
	}
	if trains {
		if _, err := model.Resolve(w.Model); err != nil {
			report("work.model", "%w", err)
		}
		if w.Precision != "f32" && w.Precision != "bf16" {
			report("work.precision", "is %q; write f32 or bf16", w.Precision)
		}
		if w.Length > 0 && w.Sequences > 0 {
			if err := train.CheckRows(w.Sequences, w.Length); err != nil {
				key := "work.sequences"
				if w.Sequences == 1 {
					key = "work.length"
				}
				report(key, "%w", err)
			}
		}
	} else if w.Precision != "" {
		report("work.precision", "does not apply to work of kind %s; remove it", w.Kind)
	}
	w.checkCases(report)
	switch {
	case w.Kind != Collectives && len(w.Sizes) > 0:
		report("work.sizes", "does not apply to work of kind %s; remove it", w.Kind)
	case w.Kind == Collectives && len(w.Sizes) == 0:
		report("work.sizes", "is empty; list full tensor sizes in MB, such as [1, 16]")
	}
	for i, mb := range w.Sizes {
		if mb < 1 || mb > maxMB || slices.Contains(w.Sizes[:i], mb) {
			report(index("work.sizes", i), "is %d; write sizes from 1 to %d MB, each once", mb, maxMB)
		}
	}
}

func (w *Work) checkCases(report func(key, format string, args ...any)) {
	switch {
	case w.Kind != Steps && len(w.Cases) > 0:
		report("work.cases", "does not apply to work of kind %s; remove it", w.Kind)
		return
	case w.Kind == Steps && len(w.Cases) == 0:
		report("work.cases", "is empty; list at least one case with a name and a strategy")
	}
	for i, c := range w.Cases {
		key := index("work.cases", i)
		switch {
		case c.Name == "" || strings.ContainsAny(c.Name, "*"):
			report(key+".name", "is %q; name the case, without *", c.Name)
		case slices.ContainsFunc(w.Cases[:i], func(o StepCase) bool { return o.Name == c.Name }):
			report(key+".name", "duplicates %q; case names must be unique", c.Name)
		}
		if c.Ranks < 0 || c.Ranks > max(w.Ranks, 0) {
			report(key+".ranks", "is %d; it must not exceed work.ranks (%d)", c.Ranks, w.Ranks)
		}
		if c.Mesh != "" {
			if m, err := fsdp.ParseMesh(c.Mesh); err != nil {
				report(key+".mesh", "%w", err)
			} else if m.Size() != w.ranksOf(c) {
				report(key+".mesh", "is %s, which has %d ranks; the case has %d", c.Mesh, m.Size(), w.ranksOf(c))
			}
		}
		if names := append(fsdp.Strategies(), fsdp.Pipeline, fsdp.AutoStrategy); !slices.Contains(names, fsdp.Strategy(c.Strategy)) {
			report(key+".strategy", "is %q; write one of %v", c.Strategy, names)
		}
		if c.MicroBatches < 0 || c.MicroBatches > 1<<10 {
			report(key+".micro_batches", "is %d; write a number from 1 to %d", c.MicroBatches, 1<<10)
		}
		kinds := []fsdp.Recompute{"", fsdp.RecomputeNone, fsdp.RecomputeSelective, fsdp.RecomputeBlock}
		if !slices.Contains(kinds, fsdp.Recompute(c.Recompute)) {
			report(key+".recompute", "is %q; write one of %v", c.Recompute, kinds[1:])
		}
	}
}

// ranksOf returns the number of ranks that run a case.
func (w *Work) ranksOf(c StepCase) int {
	if c.Ranks == 0 {
		return w.Ranks
	}
	return c.Ranks
}

// tokensOf returns a case's tokens per step, over all ranks.
func (w *Work) tokensOf(c StepCase) int64 {
	return int64(w.ranksOf(c)) * int64(max(c.MicroBatches, 1)) * int64(w.Sequences) * int64(w.Length)
}

// checkName validates a reference of the form "SIDE" or "SIDE/CASE" against the scenario's
// programs and cases, and returns whether it is valid.
func (s *Scenario) checkName(key, name string, report func(key, format string, args ...any)) bool {
	side, c, cased := strings.Cut(name, "/")
	if !slices.ContainsFunc(s.Sides, func(o Side) bool { return o.Name == side }) {
		var names []string
		for _, o := range s.Sides {
			names = append(names, o.Name)
		}
		report(key, "names the unknown side %q; choose one of: %s", side, strings.Join(names, ", "))
		return false
	}
	if s.Work.Kind != Steps { // for other kinds of work, case names are known only after the programs have run
		if !cased && s.Work.Kind != Startup {
			report(key, "names a side that has several cases; write %s/CASE, or %s/* for each of them", side, side)
			return false
		}
		return true
	}
	var names []string
	for _, o := range s.Work.Cases {
		names = append(names, o.Name)
	}
	switch {
	case !cased && len(names) > 1:
		report(key, "names a side that has several cases; write %s/CASE with one of: %s", side, strings.Join(names, ", "))
	case cased && !slices.ContainsFunc(names, func(o string) bool { return caseMatches(c, o) }):
		report(key, "names the unknown case %q; choose one of: %s", c, strings.Join(names, ", "))
	default:
		return true
	}
	return false
}

// caseMatches reports whether case c matches name, in which a trailing "*" is a wildcard.
func caseMatches(name, c string) bool {
	begin, several := strings.CutSuffix(name, "*")
	return name == c || several && strings.HasPrefix(c, begin)
}

// checkTargets validates a metric's required threshold (firm) and optional stricter target
// (aim). better is 1 if higher values are better, and -1 if lower ones are.
func checkTargets(key string, firm, aim, better float64, report func(key, format string, args ...any)) {
	if firm < 0 || math.IsInf(firm, 0) || firm != firm {
		report(key+".firm", "is %v; set a positive threshold, or omit it", firm)
	}
	switch {
	case aim != 0 && firm == 0:
		report(key+".aim", "is a target without a required threshold; set firm too")
	case aim != 0 && (aim <= 0 || math.IsInf(aim, 0) || aim != aim || (aim-firm)*better < 0):
		report(key+".aim", "is %v, no better than the required threshold (firm) of %v; set a stricter target, or omit it", aim, firm)
	}
}

func index(list string, i int) string { return fmt.Sprintf("%s[%d]", list, i) }
