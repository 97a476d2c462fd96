package bench

import (
	"cmp"
	"fmt"
	"reflect"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/kernel/opcheck"
)

// operation accumulates the timings of all launches with the same name, shape and dtypes.
type operation struct {
	program Program
	op      device.Op    // the first such launch, with its operands bound to memory
	typ     device.DType // compute dtype, taken from the first operand
	shape   string
	count   int // launches per run of the program

	alone, aloneShare   []float64
	within, withinShare []float64 // mean seconds per launch and roofline utilization, one entry per run
	run                 float64   // total seconds in the current run
}

// collection groups the operations launched by a training or decoding step.
type collection struct {
	program Program
	list    []*operation // in order of first launch
	byKey   map[string]*operation
	runs    int
}

func newCollection(p Program) *collection {
	return &collection{program: p, byKey: map[string]*operation{}}
}

// add records a launch of op and its duration in the current run. Launches that differ
// only in operand addresses or scalar factors count as the same operation.
func (c *collection) add(op device.Op, seconds float64) {
	key := device.Name(op) + " " + shape(op) + " " + operands(op)
	o := c.byKey[key]
	if o == nil {
		o = &operation{program: c.program, op: op, typ: device.Operands(op)[0].T.Type, shape: shape(op)}
		c.byKey[key] = o
		c.list = append(c.list, o)
	}
	if c.runs == 0 {
		o.count++
	}
	o.run += seconds
}

// endRun finishes one run of the program and returns the total seconds of its operations.
// r holds the peak FLOP/s and bandwidth during the run.
func (c *collection) endRun(r rates) (sum float64) {
	for _, o := range c.list {
		each := o.run / float64(o.count)
		limit, _ := r.limit(o.typ, o.op.Cost())
		o.within, o.withinShare = append(o.within, each), append(o.withinShare, limit/each)
		sum += o.run
		o.run = 0
	}
	c.runs++
	return sum
}

// shape formats an operation's sizes and flags, such as "M=8 N=2 K=4 TransB".
func shape(op device.Op) string {
	var parts []string
	v := reflect.ValueOf(op).Elem()
	for i := range v.NumField() {
		name := v.Type().Field(i).Name
		switch f := v.Field(i); {
		case name == "First": // an offset, not a size; stored results omit it from Embed's shape
		case f.Kind() == reflect.Int:
			parts = append(parts, fmt.Sprintf("%s=%d", name, f.Int()))
		case f.Kind() == reflect.Bool && f.Bool():
			parts = append(parts, name)
		}
	}
	return strings.Join(parts, " ")
}

// operands formats an operation's operand names and dtypes, such as "A f32, B f32".
func operands(op device.Op) string {
	var parts []string
	for _, o := range device.Operands(op) {
		parts = append(parts, o.Name+" "+o.T.Type.String())
	}
	return strings.Join(parts, ", ")
}

// extraOperations returns the operations that a training step does not launch, so that they are
// benchmarked too. They reuse the buffers of an AdamW launch and so corrupt its state.
func extraOperations(step *collection) *collection {
	var of *device.AdamW
	seen, largest := map[string]bool{}, 0
	for _, o := range step.list {
		seen[device.Name(o.op)] = true
		if a, ok := o.op.(*device.AdamW); ok && a.N*o.count > largest {
			of, largest = a, a.N*o.count
		}
	}
	c := newCollection(InNone)
	if of == nil {
		return c
	}
	for _, op := range opcheck.LargeCases(opcheck.Vectors{X: of.Param, Y: of.M, Z: of.V, N: of.N}) {
		if !seen[device.Name(op)] {
			c.add(op, 0)
		}
	}
	return c
}

// result summarizes the operation's timings. program is the total seconds of the step that
// launched it, and r determines whether it is compute-bound or memory-bound.
func (o *operation) result(program float64, r rates) Operation {
	cost := o.op.Cost()
	_, bound := r.limit(o.typ, cost)
	x := Operation{
		Program: o.program, Name: device.Name(o.op), Shape: o.shape, Operands: operands(o.op),
		Count: o.count, FLOPs: cost.FLOPs, Bytes: cost.Bytes, Bound: bound,
		Alone:  Timing{SpreadOf(o.alone), SpreadOf(o.aloneShare)},
		Within: Timing{SpreadOf(o.within), SpreadOf(o.withinShare)},
	}
	if program > 0 {
		x.Part = float64(o.count) * x.Within.Seconds.Median / program
		x.Lost = x.Part * max(1-x.Within.Share.Median, 0)
	}
	return x
}

// sortedResults returns the results of a program's operations, sorted by the time that
// they spend beyond their roofline, largest first.
func sortedResults(c *collection, program float64, r rates) []Operation {
	var list []Operation
	for _, o := range c.list {
		list = append(list, o.result(program, r))
	}
	slices.SortStableFunc(list, func(a, b Operation) int { return cmp.Compare(b.Lost, a.Lost) })
	return list
}

// KindTimes holds the timings of all operations with one name, with one entry per profiled step.
type KindTimes struct {
	Name    string
	Count   int       // launches per step
	Seconds []float64 // total time of those launches
	Limit   []float64 // their total roofline time, in seconds
}

// times groups a program's operation timings by name, longest total time first.
func (c *collection) times() []KindTimes {
	var list []KindTimes
	at := map[string]int{}
	for _, o := range c.list {
		name := device.Name(o.op)
		i, seen := at[name]
		if !seen {
			i = len(list)
			at[name] = i
			list = append(list, KindTimes{Name: name, Seconds: make([]float64, c.runs), Limit: make([]float64, c.runs)})
		}
		k := &list[i]
		k.Count += o.count
		for run := range k.Seconds {
			t := float64(o.count) * o.within[run]
			k.Seconds[run] += t
			k.Limit[run] += t * o.withinShare[run]
		}
	}
	slices.SortFunc(list, func(a, b KindTimes) int {
		return cmp.Or(cmp.Compare(SpreadOf(b.Seconds).Median, SpreadOf(a.Seconds).Median), cmp.Compare(a.Name, b.Name))
	})
	return list
}

// kinds summarizes the operations by name. program is the total seconds of the step that launched them.
func (c *collection) kinds(program float64) []Kind {
	var list []Kind
	for _, t := range c.times() {
		shares := make([]float64, c.runs)
		for run := range shares {
			shares[run] = t.Limit[run] / t.Seconds[run]
		}
		k := Kind{Name: t.Name, Count: t.Count, Seconds: SpreadOf(t.Seconds), Share: SpreadOf(shares)}
		k.Part = k.Seconds.Median / program
		k.Lost = k.Part * max(1-k.Share.Median, 0)
		list = append(list, k)
	}
	return list
}
