package report

import (
	"fmt"
	"math"
	"slices"

	"github.com/gofsdp/gofsdp/bench/scenario"
)

// A metric counts as slower or faster only if it passes both thresholds.
const (
	// significanceLevel is the largest adjusted p-value that counts as significant.
	significanceLevel = 0.05
	// minChange is the smallest relative change of the median that is reported, however low
	// the p-value.
	minChange = 0.01
)

// Change describes how one metric differs between two sets of results.
type Change struct {
	Scenario, Figure string
	Old, New         float64 // medians over the rounds; NaN if not measured
	OldRounds        int
	NewRounds        int
	Change           float64 // New/Old - 1
	P                float64 // p-value, adjusted for multiple comparisons; NaN if not tested
	Verdict          Outcome
	Note             string // why the metric could not be compared
	scale            float64
	unit             string
	lowerIsBetter    bool // true for memory ratios
}

// Outcome is the verdict of comparing a metric between two sets of results.
type Outcome string

// Values of Change.Verdict.
const (
	Slower     Outcome = "slower" // or uses more memory
	Faster     Outcome = "faster" // or uses less memory
	Same       Outcome = "same"   // no significant change
	TooFew     Outcome = "too few rounds"
	OnlyOld    Outcome = "only old"
	OnlyNew    Outcome = "only new"
	OtherWork  Outcome = "other work"
	Unmeasured Outcome = "not measured"
	Fails      Outcome = "fails now" // the measured program now fails on the same workload
)

// Comparison lists the metric changes between two sets of results.
type Comparison struct {
	Changes      []Change
	Warnings     []string
	lowPowerNote string // note that there are too few rounds to detect a change in a single metric
}

// Compare finds the metrics that regressed or improved between two sets of results. It
// compares ratios and utilizations, never absolute times, which vary from day to day. Each
// round contributes only its median, because the steps of one run are correlated.
//
// It uses the Mann–Whitney U test with the Benjamini–Hochberg correction. With five rounds
// per set the smallest p-value is 1/126, so a change in a single metric is detectable only
// among at most six metrics; a 5 % slowdown with 2 % noise is then detected 60 % of the
// time. Among more metrics, several must change together. Among 20 metrics, that slowdown
// is detected 95 % of the time with ten rounds, and always with fifteen.
func Compare(older, newer *Set) *Comparison {
	c := new(Comparison)
	if a, b := older.machine(), newer.machine(); a != b {
		c.warn("the results come from different machines, %s and %s, which may explain differences", a, b)
	}
	before, after := byName(older), byName(newer)
	var tested []int
	var ps []float64
	for _, r := range slices.Concat(older.Results, newer.Results) {
		name := r.Scenario.Name
		old, now := before[name], after[name]
		if old != nil && now != nil && r != old {
			continue // the scenario is in both sets and was already compared
		}
		same := old != nil && now != nil && sameWork(&old.Scenario.Work, &now.Scenario.Work)
		for _, pair := range pairUp(old, now) {
			change := pair.change(old, now)
			switch {
			case change.Verdict == Fails && !same:
				change.Verdict = OtherWork
			case change.Verdict != "":
			case !same:
				change.Verdict = OtherWork
			case minP(change.OldRounds, change.NewRounds) > significanceLevel:
				change.Verdict = TooFew
			default:
				tested = append(tested, len(c.Changes))
				ps = append(ps, rankSum(byRound(old, pair.old), byRound(now, pair.now)))
			}
			c.Changes = append(c.Changes, change)
		}
	}
	for i, p := range adjusted(ps) {
		x := &c.Changes[tested[i]]
		x.P = p
		x.setVerdict()
	}
	c.noteLowPower(tested)
	return c
}

func (c *Comparison) warn(format string, args ...any) {
	c.Warnings = append(c.Warnings, fmt.Sprintf(format, args...))
}

// Worse counts the metrics that regressed, or that are missing because their program now
// fails.
func (c *Comparison) Worse() int {
	n := 0
	for i := range c.Changes {
		if v := c.Changes[i].Verdict; v == Slower || v == Fails {
			n++
		}
	}
	return n
}

// setVerdict sets Verdict from the p-value and the relative change.
func (x *Change) setVerdict() {
	switch {
	case !(x.P <= significanceLevel) || math.Abs(x.Change) < minChange:
		x.Verdict = Same
	case (x.Change < 0) != x.lowerIsBetter:
		x.Verdict = Slower
	default:
		x.Verdict = Faster
	}
}

// noteLowPower records how many metrics must change together to reach significance, if
// there are too few rounds to detect a single one.
func (c *Comparison) noteLowPower(tested []int) {
	floorP := 0.0
	for _, i := range tested {
		x := &c.Changes[i]
		floorP = max(floorP, minP(x.OldRounds, x.NewRounds))
	}
	// Benjamini–Hochberg accepts the k-th smallest of m p-values if it is at most significanceLevel·k/m.
	if k := int(math.Ceil(floorP * float64(len(tested)) / significanceLevel)); k > 1 {
		c.lowPowerNote = fmt.Sprintf("With this few rounds, a change is significant only if at least %d of the %d metrics change; run more rounds.", k, len(tested))
	}
}

// figurePair holds one metric from the old and the new results; either is nil if absent.
type figurePair struct{ old, now *Figure }

// pairUp matches the metrics of two results by name. Metrics that only the newer one has come last.
func pairUp(old, now *scenario.Result) []figurePair {
	var pairs []figurePair
	index := map[string]int{}
	if old != nil {
		for _, f := range figures(old) {
			index[f.Name()] = len(pairs)
			pairs = append(pairs, figurePair{old: &f})
		}
	}
	if now != nil {
		for _, f := range figures(now) {
			if i, known := index[f.Name()]; known {
				pairs[i].now = &f
				continue
			}
			pairs = append(pairs, figurePair{now: &f})
		}
	}
	return pairs
}

// change returns the metric's old and new medians. It sets the verdict only if one of them
// is missing.
func (p figurePair) change(old, now *scenario.Result) Change {
	f := p.old
	if f == nil {
		f = p.now
	}
	x := Change{Scenario: f.Scenario, Figure: f.Name(), Old: math.NaN(), New: math.NaN(), Change: math.NaN(), P: math.NaN()}
	x.scale, x.unit = f.unit()
	x.lowerIsBetter = f.lowerIsBetter()
	if values := byRound(old, p.old); len(values) > 0 {
		x.Old, x.OldRounds = median(values), len(values)
	} else if p.old != nil {
		x.Note = p.old.Failure
	}
	if values := byRound(now, p.now); len(values) > 0 {
		x.New, x.NewRounds = median(values), len(values)
	} else if p.now != nil {
		x.Note = p.now.Failure
	}
	switch {
	case x.OldRounds > 0 && x.NewRounds > 0:
		x.Change, x.Note = x.New/x.Old-1, ""
	case x.OldRounds > 0 && p.now != nil && p.now.fails():
		x.Verdict = Fails
	case x.OldRounds > 0:
		x.Verdict = OnlyOld
	case x.NewRounds > 0:
		x.Verdict = OnlyNew
	default:
		x.Verdict = Unmeasured
	}
	return x
}

// byRound reduces a metric's values to one median per round. It assumes that the values
// are in round order, with equally many per round.
func byRound(r *scenario.Result, f *Figure) []float64 {
	if r == nil || f == nil || len(f.Values) == 0 {
		return nil
	}
	rounds := 0
	for _, round := range r.Rounds {
		if slices.ContainsFunc(round.Runs, func(run scenario.Run) bool { return run.Side == side(f.Of) && run.Sample != nil }) {
			rounds++
		}
	}
	n := len(f.Values)
	if rounds == 0 || n <= rounds {
		return f.Values
	}
	values := make([]float64, rounds)
	for i := range values {
		values[i] = median(f.Values[i*n/rounds : (i+1)*n/rounds])
	}
	return values
}

func byName(s *Set) map[string]*scenario.Result {
	m := map[string]*scenario.Result{}
	for _, r := range s.Results {
		m[r.Scenario.Name] = r
	}
	return m
}

// sameWork reports whether two workloads are comparable. Their repetition counts and lists
// of cases may differ.
func sameWork(a, b *scenario.Work) bool {
	type key struct {
		kind, model, precision            string
		length, sequences, ranks, threads int
	}
	of := func(w *scenario.Work) key {
		return key{w.Kind, w.Model, w.Precision, w.Length, w.Sequences, w.Ranks, w.Threads}
	}
	return of(a) == of(b)
}

// Table formats the comparison as a table, followed by a note if there are too few rounds.
func (c *Comparison) Table() string {
	t := newTable("scenario", "metric", ">old", ">new", ">change %", ">p", "verdict")
	for i := range c.Changes {
		x := &c.Changes[i]
		cells := []string{x.Scenario, x.Figure, x.value(x.Old), x.value(x.New), none, none, string(x.Verdict)}
		if !math.IsNaN(x.Change) {
			cells[4] = fmt.Sprintf("%+.1f", 100*x.Change)
		}
		if !math.IsNaN(x.P) {
			cells[5] = fmt.Sprintf("%.2g", x.P)
		}
		if x.Note != "" {
			cells[6] += ": " + x.Note
		}
		t.row(cells...)
	}
	text := t.String()
	if c.lowPowerNote != "" {
		text += "\n" + c.lowPowerNote + "\n"
	}
	return text
}

// value formats a median in the metric's unit.
func (x *Change) value(v float64) string {
	if math.IsNaN(v) {
		return none
	}
	return number(v*x.scale) + x.unit
}
