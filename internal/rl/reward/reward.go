// Package reward scores completions for GRPO, with built-in rewards and with Python
// functions that run in a child process. That process also runs the tools and environments
// of multi-turn episodes, whose state rewards can read. The package must not know models, ranks or training.
//
// Open runs the code that its options name. They must come from the config that the user
// passed, never from a stored run, a checkpoint, a model or a dataset.
package reward

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/rl/pydeps"
	"github.com/gofsdp/gofsdp/internal/rl/pyworker"
)

// DefaultTimeout limits one call of a Python function.
const DefaultTimeout = 5 * time.Minute

// Options configure one rank's rewards.
type Options struct {
	Specs               []string      // train.grpo.rewards
	Arguments           string        // train.grpo.reward_arguments
	Files               []string      // train.grpo.reward_files
	Packages            []string      // train.grpo.reward_packages; Open installs nothing
	Timeout             time.Duration // of one call; 0 means DefaultTimeout
	MaxCompletionLength int

	Advantages     string // train.grpo.advantages
	SequenceRatios bool   // GSPO, which needs one advantage per completion

	Tools         []string      // train.grpo.tools
	Environment   string        // train.grpo.environment_factory
	ToolTimeout   time.Duration // of one call; 0 means DefaultToolTimeout
	DoneAttribute string        // train.grpo.done_attribute
	// EpisodesMayFail makes a failure of reset or get_reward cost only its episode; see Set.Failure.
	EpisodesMayFail bool
	Images          bool // results and observations may have images

	Episode      string // train.grpo.episode
	ScoreRefusal string // the key that excludes model.score, if any

	// Seed, Rank and the step seed Python's random number generators before each call.
	Seed uint64
	Rank int

	Log    func(string, ...any) // receives warnings; may be nil
	Output io.Writer            // receives what Python prints; nil means standard error
}

// Run is what Python functions learn about the run.
type Run struct {
	Steps         int      `json:"steps"`
	StepsPerEpoch float64  `json:"steps_per_epoch"`
	Columns       []string `json:"columns"` // of all rows; a row that lacks one passes None

	KeepsMessages bool `json:"keeps_messages"` // see KeptMessages
	EpisodesEnded bool `json:"episodes_ended"` // see Set.EndEpisodes
	HasInfinities bool `json:"-"`              // in the rows; earlier releases passed None
}

// Completion is a generated reply, with the row of its prompt.
type Completion struct {
	Where  string  `json:"-"`      // file:row
	Prompt string  `json:"prompt"` // as JSON: a string or a list of messages
	Row    string  `json:"row"`    // all columns, as a JSON object
	Text   string  `json:"text"`   // of the last turn, without special tokens
	IDs    []int32 `json:"ids"`    // with the stop token
	// HasCells is data.Question.HasCells.
	HasCells bool `json:"has_cells"`
	// Transcript is the text of all turns and tool results, without special tokens. Verbatim is Text with them.
	Transcript string `json:"-"`
	Verbatim   string `json:"-"`
	Turns      int    `json:"turns"`     // the model's turns and the rounds of tool results
	Truncated  bool   `json:"truncated"` // a length limit ended it
	// Messages is the JSON list of an episode's messages, or empty for a single reply. Episode is its index in
	// the last call of Reset.
	Messages string `json:"messages"`
	Episode  int    `json:"episode"`
	// Rendered is the prompt as the model saw it, and Answer the expected answer as data inspect shows it.
	Rendered string `json:"-"`
	Answer   string `json:"-"`
	// ThinkTag, if it is not empty, precedes the reply that Python functions get; see TagFromTemplate.
	ThinkTag string `json:"-"`
	// Correct is the task scorer's verdict, or nil if the row has no expected answer.
	Correct *bool `json:"-"`
	// Overlap and Hit are the values of the rewards "iou" and "point", or nil likewise.
	Overlap *float64 `json:"-"`
	Hit     *float64 `json:"-"`
}

// Set is an open list of rewards and tools. Only Call, Schemas and Close are safe for concurrent use.
type Set struct {
	options Options
	specs   []Spec
	run     Run
	logged  Logged
	trying  bool            // Try is running
	python  *pyworker.Child // nil without Python code

	schemas  map[string]string // by the key of the environment's factory; nil without tools
	byColumn bool              // the environment is a dictionary of factories
	episodes episodeState
	released sync.Once
}

// Open imports the Python functions, if there are any. ctx limits only the call itself.
func Open(ctx context.Context, o Options) (*Set, error) {
	o.Timeout, o.ToolTimeout = cmp.Or(o.Timeout, DefaultTimeout), cmp.Or(o.ToolTimeout, DefaultToolTimeout)
	s := &Set{options: o}
	for _, spec := range o.Specs {
		if err := s.add(ctx, spec); err != nil {
			s.Close()
			return nil, exit.User(fmt.Errorf("train.grpo.rewards: %w", err))
		}
	}
	if err := s.checkArguments(); err != nil {
		s.Close()
		return nil, exit.User(fmt.Errorf("%s: %w", ArgumentsKey, err))
	}
	if err := s.loadAdvantages(ctx); err != nil {
		s.Close()
		return nil, exit.User(fmt.Errorf("%s: %w", AdvantagesKey, err))
	}
	if err := s.loadEpisode(ctx); err != nil {
		s.Close()
		return nil, exit.User(fmt.Errorf("%s: %w", EpisodeKey, err))
	}
	if err := s.loadTools(ctx); err != nil {
		s.Close()
		return nil, exit.User(err)
	}
	return s, nil
}

func (s *Set) add(ctx context.Context, entry string) error {
	spec, err := Parse(entry)
	if err != nil {
		return err
	}
	spec.entry = entry
	if spec.Kind != Python {
		s.specs = append(s.specs, spec)
		return spec.CheckLength(s.options.MaxCompletionLength)
	}
	result, err := s.load(ctx, entry, func(r loadRequest) pyworker.Request {
		return loadRewardRequest{r, s.options.MaxCompletionLength, cmp.Or(s.options.Arguments, "{}")}
	})
	spec.convention = result.Convention
	spec.parameters = result.Parameters
	spec.takesAny = result.TakesAny
	spec.addsThinkTag = slices.ContainsFunc(pydeps.Sources("", []string{spec.File + ":" + spec.Name}, nil), addsThinkTag)
	s.specs = append(s.specs, spec)
	return err
}

// loadResult describes the code that was loaded.
type loadResult struct {
	Parameters []string   // of a reward
	TakesAny   bool       // likewise: it has **kwargs
	Convention convention // likewise

	Schemas             map[string]string // JSON lists, by the factory's key
	ByColumn, HasReward bool              // of an environment
	Warning             string
}

// load sends the request that imports entry, a FILE.py:NAME. It starts Python if necessary.
func (s *Set) load(ctx context.Context, entry string, complete func(loadRequest) pyworker.Request) (result loadResult, err error) {
	o := s.options
	if err := cmp.Or(CheckToolSpec(entry), CheckSource(".", entry)); err != nil {
		return result, err
	}
	location := pydeps.Locate(entry, Entries(o.Specs, o.Tools, o.Environment, o.Episode, o.Advantages), o.Files)
	r := complete(loadRequest{entry, location, o.Seed})
	role, alternative := "", ""
	if _, isReward := r.(loadRewardRequest); isReward {
		role, alternative = "reward ", ", or use a built-in reward"
	}
	if s.python == nil {
		if s.python, err = pyworker.Start(o.Output); err != nil {
			return result, fmt.Errorf("%s needs python3 on the PATH of every node; install it%s: %w", entry, alternative, err)
		}
	}
	if err := s.callPython(ctx, r, pyworker.Limit{Timeout: max(o.Timeout, pyworker.ImportTimeout)}, &result); err != nil {
		return result, fmt.Errorf("cannot load %s: %w", entry, err)
	}
	s.logWarning(role+entry, result.Warning)
	return result, nil
}

// logWarning prints what the worker says of some code, unless that is empty.
func (s *Set) logWarning(subject, warning string) {
	if warning != "" {
		s.warnf("%s %s", subject, warning)
	}
}

func (s *Set) warnf(format string, args ...any) {
	if s.options.Log != nil {
		s.options.Log(text.WarningPrefix+format, args...)
	}
}

// Names returns the rewards' names for metrics. The environment's get_reward, if it has one, is the last.
func (s *Set) Names() []string {
	var entries []string
	for _, spec := range s.specs {
		entries = append(entries, spec.entry)
	}
	return Names(entries)
}

// Describe sets what later calls pass to Python functions about the run.
func (s *Set) Describe(r Run) { s.run = r }

// Try calls every reward on one group, so that a broken function fails before the weights load.
// With an environment, call Reset for the group first.
func (s *Set) Try(ctx context.Context, group ...Completion) error {
	s.trying = true
	defer func() { s.trying = false }()
	if _, err := s.Score(ctx, 0, group); err != nil {
		key := RewardsKey
		if len(s.options.Specs) == 0 {
			key = EnvironmentKey
		}
		return exit.User(fmt.Errorf("%s: in a trial call before training, %w", key, err))
	}
	return nil
}

// scoreAll is Score for episodes that have not failed so far.
func (s *Set) scoreAll(ctx context.Context, step int, batch []Completion) ([][]float64, error) {
	values := make([][]float64, len(s.specs))
	s.logged = Logged{}
	for i, spec := range s.specs {
		if spec.Kind != Python || len(batch) == 0 {
			for _, c := range batch {
				values[i] = append(values[i], spec.scoreBuiltin(c, s.options.MaxCompletionLength))
			}
			continue
		}
		r := batchRequest{Function: spec.entry, Seed: s.options.Seed, Rank: s.options.Rank, Step: step, Run: s.run, Batch: batch}
		scores, err := s.scoreInPython(ctx, &s.specs[i], r)
		if err != nil {
			return nil, err
		}
		for _, v := range scores {
			values[i] = append(values[i], *cmp.Or(v, new(math.NaN())))
		}
	}
	return values, nil
}

// scoreInPython returns one function's scores, with nil for None. Its error names the rows.
func (s *Set) scoreInPython(ctx context.Context, spec *Spec, batch batchRequest) ([]*float64, error) {
	if spec.ofEnvironment && s.run.EpisodesEnded {
		return make([]*float64, len(batch.Batch)), nil
	} else if spec.ofEnvironment {
		return s.getRewards(ctx, batch)
	}
	r := scoreRequest{batchRequest: batch, Trial: s.trying, Quiet: s.run.EpisodesEnded}
	result, err := s.call(ctx, *spec, r)
	if _, raised := errors.AsType[*pyworker.FunctionError](err); raised && s.run.EpisodesEnded {
		return make([]*float64, len(batch.Batch)), nil
	} else if err != nil {
		return nil, fmt.Errorf("reward %s failed on %s: %w", r.Function, describeRows(s.isolate(ctx, *spec, r, err)), err)
	}
	spec.needsMessages = spec.needsMessages || result.Convention.Trainer != spec.convention.Trainer
	spec.convention = result.Convention
	spec.getsThinkTag = spec.getsThinkTag || spec.restoresTag(r.Batch[0])
	s.logWarning("reward "+r.Function, result.Warning)
	s.logged.Add(result.Logged)
	return result.Values, nil
}

type scoreResult struct {
	Values     []*float64
	Convention convention
	Logged     Logged
	Warning    string
}

// call scores a request's batch with a loaded Python function.
func (s *Set) call(ctx context.Context, spec Spec, r scoreRequest) (result scoreResult, _ error) {
	r.Batch = slices.Clone(r.Batch)
	for i, c := range r.Batch {
		c = spec.withThinkTag(c)
		r.Batch[i] = c
		reply, groundTruth := spec.convention.inputs(c)
		r.Replies = append(r.Replies, reply)
		r.GroundTruths = append(r.GroundTruths, groundTruth)
		if slices.Contains(spec.parameters, "prompt_str") {
			r.RenderedPrompts = append(r.RenderedPrompts, c.Rendered)
		}
	}
	err := s.callPython(ctx, r, pyworker.Limit{Timeout: s.options.Timeout}, &result)
	return result, err
}

// callPython is pyworker.Child.Call, with advice in the error of a missing module.
func (s *Set) callPython(ctx context.Context, r pyworker.Request, limit pyworker.Limit, result any) error {
	err := s.python.Call(ctx, r, limit, result)
	if failure, ok := errors.AsType[*pyworker.FunctionError](err); ok {
		return s.withAdvice(failure)
	}
	return err
}

// failedIndex returns the index of the completion or the episode that caused an error of callPython, if that is known.
func failedIndex(err error) (int, bool) {
	if failure, ok := errors.AsType[*pyworker.FunctionError](err); ok && failure.Index != nil {
		return *failure.Index, true
	}
	return 0, false
}

func (s *Set) withAdvice(e *pyworker.FunctionError) error {
	if e.MissingModule == "" {
		return e
	}
	return fmt.Errorf("%w; %s", e, text.Safef("%s", pydeps.InstallAdvice(e.Python, e.MissingModule, s.options.Packages)))
}

// isolate returns the part of a request's batch that caused err. An exception does not
// identify a completion, so the function is called again on each group, and then on each
// member of the first group that fails in the same way. The search has one timeout in total.
func (s *Set) isolate(ctx context.Context, spec Spec, r scoreRequest, err error) []Completion {
	if late, ok := errors.AsType[*pyworker.TimeoutError](err); ok && late.Call != nil {
		return r.Batch[late.Call.Index:][:1]
	}
	failure, ok := errors.AsType[*pyworker.FunctionError](err)
	if !ok {
		return r.Batch
	}
	if i := failure.Index; i != nil {
		return r.Batch[*i : *i+1]
	}
	ctx, cancel := context.WithTimeout(ctx, s.options.Timeout)
	defer cancel()
	r.Quiet = true
	firstFailing := func(parts [][]Completion) []Completion {
		retry := r
		for _, retry.Batch = range parts {
			_, err := s.call(ctx, spec, retry)
			if again, ok := errors.AsType[*pyworker.FunctionError](err); ok && again.Signature == failure.Signature {
				return retry.Batch
			}
		}
		return nil
	}
	group := firstFailing(groups(r.Batch))
	if group == nil {
		return r.Batch
	}
	if one := firstFailing(slices.Collect(slices.Chunk(group, 1))); one != nil {
		return one
	}
	return group
}

// groups splits a batch into runs of completions of the same row.
func groups(batch []Completion) (parts [][]Completion) {
	start := 0
	for i := range batch {
		if i+1 == len(batch) || batch[i+1].Where != batch[i].Where {
			parts, start = append(parts, batch[start:i+1]), i+1
		}
	}
	return parts
}

func describeRows(batch []Completion) string {
	const maxRows = 8
	if len(batch) == 1 {
		return fmt.Sprintf("%s (completion %.200q)", batch[0].Where, batch[0].Text)
	}
	var rows []string
	for _, group := range groups(batch) {
		rows = append(rows, group[0].Where)
	}
	if len(rows) > maxRows {
		return fmt.Sprintf("%s and %d more", strings.Join(rows[:maxRows], ", "), len(rows)-maxRows)
	}
	return strings.Join(rows, ", ")
}
