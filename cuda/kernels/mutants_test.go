package kernels

import (
	"cmp"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"text/tabwriter"

	"github.com/gofsdp/gofsdp/cuda/sim/mutate"
	"github.com/gofsdp/gofsdp/cuda/sim/ptx"
	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/testutil/optest"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// Mutation tests: each mutant of the committed PTX runs on the operations that this package's tests verify. A wrong
// result, a fault, a race, or a change in the instruction or byte counts kills it.

const (
	// mutantsVariable selects the mutants: a count, spread over kernels and kinds; a fraction such as 1/100; or "all".
	mutantsVariable = "GOFSDP_MUTANTS"
	// familiesVariable restricts mutation testing, ptxas and the comparisons with the reference to the listed PTX modules.
	familiesVariable = "GOFSDP_KERNELS"
	// maxSurvivorPercent is the percentage of mutants that may survive.
	maxSurvivorPercent = 5
)

// selectedModules returns the modules that familiesVariable lists, or all.
func selectedModules() []string {
	if listed := strings.Fields(os.Getenv(familiesVariable)); len(listed) > 0 {
		return listed
	}
	return Modules()
}

// isSelected reports whether op launches a kernel of selectedModules, or cannot be lowered.
func isSelected(op device.Op) bool {
	if os.Getenv(familiesVariable) == "" {
		return true
	}
	launches, err := Lower(op)
	return err != nil || slices.ContainsFunc(All(), func(k Kernel) bool {
		isLaunched := slices.ContainsFunc(launches, func(l Launch) bool { return l.Kernel == k.Name })
		return isLaunched && slices.Contains(selectedModules(), k.Module)
	})
}

// A trial is an operation recorded from a test, to be replayed on mutants.
type trial struct {
	op     device.Op
	module string // PTX module that contains the operation's kernels
	number uint64
	check  func(got, want device.Op) error // custom result check; nil compares within the error bounds
	traps  bool                            // the operation is expected to trap
	counts bool                            // the inputs are fixed, so execution counts can be compared
	once   sync.Once
	want   device.Op
	bounds optest.Bounds
	work   ptx.Stats // execution counts of the unmutated kernels
	covers []bool    // the PTX lines that the unmutated kernels execute
	limit  int64     // instruction limit per warp, just above the unmutated total of all warps
	err    error     // failure of the unmutated kernels, if any
}

// copyOf returns a copy of the operation, which is misaligned if the original is not 16-byte aligned.
func (t *trial) copyOf(m optest.Memory) device.Op {
	for _, o := range device.Operands(t.op) {
		if o.T.Addr%16 != 0 {
			return misaligned(m, t.op)
		}
	}
	return m.Clone(t.op)
}

// prepare computes the reference result and runs the unmutated kernels, once per trial.
func (t *trial) prepare(tb testing.TB) error {
	t.once.Do(func() {
		m := optest.NewMemory(tb, rand.New(rand.NewPCG(t.number, 0)))
		if t.check == nil {
			t.bounds = m.Bounds(t.op)
		}
		if !t.traps {
			t.want = m.Clone(t.op)
			t.want.Reference()
		}
		got := t.copyOf(m)
		t.covers = make([]bool, strings.Count(PTX(t.module), "\n"))
		t.err = t.judge(got, execute(got, ptx.Launch{Limit: 1 << 22, Stats: &t.work, Covered: t.covers}, interpreted))
		t.limit = t.work.Instructions + 1000
	})
	return t.err
}

// judge returns an error unless a run produced the trial's expected result or expected trap.
func (t *trial) judge(got device.Op, err error) error {
	switch {
	case t.traps:
		return trapped(err)
	case err != nil:
		return err
	}
	if t.check != nil {
		return t.check(got, t.want)
	}
	return optest.Compare(got, t.want, t.bounds)
}

// restore resets the operands of c, a copy of op, to the contents of op's operands.
func restore(c, op device.Op) {
	from := device.Operands(op)
	for i, o := range device.Operands(c) {
		copy(optest.Bytes(*o.T), optest.Bytes(*from[i].T))
	}
}

// verifying lists the tests whose operations are replayed on mutants. The first numRandomTests use random operations.
var verifying = []func(*testing.T){
	TestKernelsMatchReference, TestKernelsAcceptMisalignedOperands, TestKernelsPropagateNaNAndInfinity,
	TestKernelsTrapOnIndexOutOfRange, TestCrossEntropyTrapsOnTargetOutsideVocabulary, TestAttentionTrapsOnDocumentStartOutOfRange,
	TestAttentionAtTileAndDocumentBoundaries, TestAttentionIsStableWithLargeScores,
	TestDecodeTrapsOnNegativeCacheLength, TestDecodeMatchesReferenceAcrossKVCacheLengths,
	TestDecodeRaggedBatch, TestDecodeTrapsOnCacheSlotOutOfRange,
	TestPagedDecodeMatchesContiguousBitwise, TestDecodeTrapsOnPageOutOfRange, TestDecodeReadsOnlyItsPages,
	TestRMSNormMatchesReferenceAtEveryWidth, TestRMSNormWeightGradientOverManyRows, TestQKNormWeightGradientWithPartialSums,
	TestElementwiseKernelsHandlePartialLastBlock, TestEmbeddingLookupAtEveryWidth,
	TestReductionLossAndAdamWEdgeCases, TestAdamWRoundsExtremeValuesToBF16LikeReference, TestSumSquaresHandlesEveryTailLength,
	TestSumSquaresMatchesSequentialSumBitwise, TestAttentionRoundsResultsToNearest, TestLogitGradientsRoundToNearest,
	TestBF16OutputsRoundToNearestAtEveryVectorPosition, TestAttentionHandlesPartialLastTile, TestOnlineSoftmaxFindsMaximumAtAnyKey,
	TestAttentionWithTreeMaskMatchesReference, TestAttentionTrapsOnTreeMaskEndOutOfRange,
	TestQuantizeMatchesReference, TestDequantizeMatchesReference,
	TestRMSNormWeightGradientWithPartialSums, TestPartialRotaryMatchesReference,
	TestRowOperationsAtEveryWidth, TestGroupedMatMulAtTileBoundaries, TestRouteAcrossWarpsAndTies, TestExpertRowKernelsRoundToNearest,
	TestExpertKernelsTrapOnBadIndices, TestGroupedMatMulWithBothScaleTypes,
	TestLayerNormAtEveryWidth, TestGELUOverFullRange,
	TestBidirectionalAttentionAtTileBoundaries, TestBidirectionalAttentionFindsMaximumAtAnyKey,
	TestBidirectionalAttentionRoundsToNearest, TestBidirectionalAttentionTrapsOnLengthOutOfRange,
	TestCausalConvAtTileBoundariesAndBranches, TestDeltaRuleAtTileBoundariesAndBranches, TestDeltaRuleAtEveryHeadSize,
	TestRecurrentDecodingOfRunsAndPadding, TestRecurrentKernelsTrapOnBadIndices,
	TestPrefillAtRunBoundaries, TestPrefillMatchesTrainingAttentionBitwise, TestSampleEdgeCases,
	TestGroupAttentionAtRunBoundaries, TestGroupAttentionMatchesPrefillBitwise,
	TestAlignedNF4MatMulAtTileBoundaries, TestAlignedNF4MatMulMatchesGeneralKernelBitwise,
	TestShardKernelsAtShardAndLoopBoundaries, TestShardKernelsTrapOnTargetOutsideVocabulary,
	TestQuantizeInt8AtEveryWidth, TestQuantizeInt8AtExtremeMagnitudes,
	TestMatMulInt8AtTileAndChunkBoundaries, TestMatMulInt8RoundsLargeSumsToNearest,
	TestWindowedAttentionAtTileBoundaries, TestWindowedAttentionTrapsOnInvalidWindows, TestBidirectionalGradientsRoundToNearest,
	TestLayerNormBackwardAtEveryWidth, TestResizeRowsAtEveryWidth, TestSharedKernelsAcceptTowerShapes,
	TestWindowedAttentionHandlesPartialLastTile,
}

const numRandomTests = 4

var (
	testFunction = regexp.MustCompile(`(?ms)^func (Test\w+)\(t \*testing\.T\) \{$(.*?)^\}$`)
	verification = regexp.MustCompile(`\b(verify|verifyCopies|verifyAlignments|verifyTraps|recorder|roundsToNearest|verifyWithin|verifyWithCheck)\(`)
)

func TestMutantsRunAgainstEveryKernelTest(t *testing.T) {
	files, err := filepath.Glob("*_test.go")
	if err != nil {
		t.Fatal(err)
	}
	var called []string
	for _, file := range files {
		for _, f := range testFunction.FindAllStringSubmatch(readFile(t, file), -1) {
			if verification.MatchString(f[2]) {
				called = append(called, f[1])
			}
		}
	}
	var listed []string
	for _, test := range verifying {
		name := runtime.FuncForPC(reflect.ValueOf(test).Pointer()).Name()
		listed = append(listed, name[strings.LastIndexByte(name, '.')+1:])
	}
	slices.Sort(called)
	slices.Sort(listed)
	if !slices.Equal(called, listed) {
		t.Errorf("verifying, in this file, must list every test that calls a verify helper: it has\n\t%v\nand should have\n\t%v", listed, called)
	}
}

// recordTrials runs tests in recording mode and returns the operations that they verify. `pass` fixes the seeds.
func recordTrials(t *testing.T, pass int, tests []func(*testing.T)) []*trial {
	memory := optest.NewMemory(t, nil)
	var all []*trial
	recorder = func(op device.Op, check func(got, want device.Op) error) {
		c := &trial{op: op}
		traps := check != nil && reflect.ValueOf(check).Pointer() == reflect.ValueOf(trap).Pointer()
		all = append(all, &trial{op: c.copyOf(memory), check: check, traps: traps, number: uint64(len(all))})
	}
	defer func() { recorder = nil }()
	for i, test := range tests {
		t.Setenv(testtier.SeedVariable, strconv.Itoa(len(verifying)*pass+i))
		t.Run("recorded", test)
	}
	return all
}

// trialsOf returns the recorded operations by kernel, cheapest first. The random tests are recorded with two seeds;
// execution counts are compared only for the first.
func trialsOf(t *testing.T) map[string][]*trial {
	all := recordTrials(t, countedPass, verifying)
	for _, c := range all {
		c.counts = !c.traps
	}
	all = append(all, recordTrials(t, countedPass+1, verifying[:numRandomTests])...)
	cost := func(t *trial) int64 { c := t.op.Cost(); return c.FLOPs + c.Bytes }
	slices.SortStableFunc(all, func(a, b *trial) int { return cmp.Compare(cost(a), cost(b)) })
	by := map[string][]*trial{}
	for _, c := range all {
		launches, err := Lower(c.op)
		if err != nil {
			t.Fatal(err)
		}
		seen := map[string]bool{}
		for _, l := range launches {
			i := slices.IndexFunc(All(), func(k Kernel) bool { return k.Name == l.Kernel })
			m := All()[i].Module
			if c.module == "" {
				c.module = m
			} else if c.module != m {
				t.Fatalf("%s has kernels of %s and of %s", device.Format(c.op), c.module, m)
			}
			if !seen[l.Kernel] {
				by[l.Kernel] = append(by[l.Kernel], c)
			}
			seen[l.Kernel] = true
		}
	}
	return by
}

// A mutantRunner runs trials on mutants. Each goroutine has its own.
type mutantRunner struct {
	t       *testing.T
	modules map[string]*mutate.Module
	trials  map[string][]*trial
	copies  map[*trial]device.Op
}

// errInvalidMutant means that a mutation produced PTX that the interpreter rejects.
var errInvalidMutant = errors.New("invalid mutant")

// errWork means that a mutant's results are correct but its execution counts differ, which work.txt would reveal.
var errWork = errors.New("execution counts differ from the unmutated kernel's")

// find returns the failure that kills mutant x, or nil if x survives.
func (h *mutantRunner) find(x mutate.Mutant) error {
	module, err := ptx.Parse(x.Module, h.modules[x.Module].With(x))
	if err != nil {
		return fmt.Errorf("%w: %w", errInvalidMutant, err)
	}
	find := func(name string) (*ptx.Kernel, error) {
		if name == x.Kernel {
			return module.Kernels[name], nil
		}
		return interpreted(name)
	}
	schedules := []ptx.Launch{{}, {Order: ptx.Random, Seed: 1, Races: true}}
	switch x.Kind {
	case mutate.BarrierDropped, mutate.WarpBarrierDropped, mutate.WaitDropped, mutate.WaitChanged, mutate.CommitDropped:
		slices.Reverse(schedules)
	}
	workErr := error(nil) // a difference in execution counts, reported only if nothing else fails
	for _, how := range schedules {
		for _, c := range h.trials[x.Kernel] {
			if err := c.prepare(h.t); err != nil {
				return fmt.Errorf("%w: the unmutated kernel fails: %w", errInvalidMutant, err)
			}
			if !c.covers[x.Line-1] {
				continue // this trial never executes the mutated line
			}
			got := h.copies[c]
			if got == nil {
				got = c.copyOf(optest.NewMemory(h.t, nil))
				h.copies[c] = got
			} else {
				restore(got, c.op)
			}
			var work ptx.Stats
			how.Workers = 1
			how.Limit = c.limit
			how.Stats = &work
			err := c.judge(got, execute(got, how, find))
			if err != nil {
				return fmt.Errorf("%s: %w", device.Format(c.op), err)
			}
			if workErr == nil && c.counts && how.Order == ptx.Forward && work != c.work {
				workErr = fmt.Errorf("%s: %w", device.Format(c.op), errWork)
			}
		}
	}
	return workErr
}

func TestPTXMutantsAreKilled(t *testing.T) {
	many := os.Getenv(mutantsVariable)
	if many == "" {
		t.Skip(mutantsVariable + " is not set; make mutate sets it")
	}
	modules := map[string]*mutate.Module{}
	var mutants []mutate.Mutant
	for _, name := range selectedModules() {
		m := mutate.Read(name+".ptx", PTX(name))
		modules[name+".ptx"] = m
		mutants = append(mutants, m.Mutants()...)
	}
	sources := sourcesOf(t)
	mutants = slices.DeleteFunc(mutants, sources.library)
	part, isPart := strings.CutPrefix(many, "1/")
	n, err := strconv.Atoi(part)
	switch {
	case many == "all":
	case err != nil || n <= 0:
		t.Fatalf("%s is %q, want a count, a fraction such as 1/100, or all", mutantsVariable, many)
	case isPart:
		var some []mutate.Mutant
		for i := n / 2; i < len(mutants); i += n {
			some = append(some, mutants[i])
		}
		mutants = some
	default:
		mutants = mutate.Choose(mutants, n)
	}
	trials := trialsOf(t)
	found := make([]error, len(mutants))
	var next atomic.Int64
	var wg sync.WaitGroup
	for range runtime.GOMAXPROCS(0) {
		wg.Go(func() {
			h := mutantRunner{t, modules, trials, map[*trial]device.Op{}}
			for {
				i := int(next.Add(1)) - 1
				if i >= len(mutants) {
					return
				}
				err := h.find(mutants[i])
				if fault := (*ptx.Fault)(nil); errors.As(err, &fault) {
					err = errors.New(err.Error()) // drop the Fault, which keeps the module's whole PTX text alive
				}
				found[i] = err
			}
		})
	}
	wg.Wait()
	report(t, sources, mutants, found)
}

// report logs the kill rates by kernel and mutation kind. It fails if too many mutants survive or one is unexplained.
func report(t *testing.T, sources sources, mutants []mutate.Mutant, found []error) {
	kernels, kinds := &tally{}, &tally{}
	var survivors []mutate.Mutant
	byWork := 0
	for i, x := range mutants {
		if errors.Is(found[i], errInvalidMutant) {
			t.Errorf("%v: %v", x, found[i])
		}
		kernels.add(x.Kernel, found[i] != nil)
		kinds.add(string(x.Kind), found[i] != nil)
		if errors.Is(found[i], errWork) {
			byWork++
		}
		if found[i] == nil {
			survivors = append(survivors, x)
		}
		if testing.Verbose() && len(mutants) <= 200 {
			t.Logf("%v\n\t%v", x, found[i])
		}
	}
	t.Logf("by kernel:\n%v", kernels)
	t.Logf("by kind:\n%v", kinds)
	explain(t, sources, survivors, os.Getenv(mutantsVariable) == "all" && os.Getenv(familiesVariable) == "")
	left, all := len(survivors), len(mutants)
	t.Logf("%d mutants, %d killed, %d of them only by execution counts: %.2f %%", all, all-left, byWork, 100*float64(all-left)/float64(all))
	if 100*left > maxSurvivorPercent*all {
		t.Errorf("%d of %d mutants survived; the limit is %d %%", left, all, maxSurvivorPercent)
	}
}

// tally counts killed and surviving mutants per kernel or mutation kind.
type tally struct {
	names []string
	found map[string][2]int // {survived, killed}
}

func (t *tally) add(name string, found bool) {
	if t.found == nil {
		t.found = map[string][2]int{}
	}
	n, ok := t.found[name]
	if !ok {
		t.names = append(t.names, name)
	}
	i := 0
	if found {
		i = 1
	}
	n[i]++
	t.found[name] = n
}

// String formats the counts as a table.
func (t *tally) String() string {
	var b strings.Builder
	w := tabwriter.NewWriter(&b, 0, 0, 2, ' ', tabwriter.AlignRight)
	fmt.Fprintln(w, "mutants\tkilled\tsurvived\t%\t\t")
	for _, name := range t.names {
		n := t.found[name]
		fmt.Fprintf(w, "%d\t%d\t%d\t%.1f\t%s\t\n", n[0]+n[1], n[1], n[0], 100*float64(n[1])/float64(n[0]+n[1]), name)
	}
	w.Flush()
	return b.String()
}
