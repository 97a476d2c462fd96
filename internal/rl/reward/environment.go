package reward

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"math/bits"
	"slices"
	"time"

	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/rl/pyworker"
)

// MaxFailedKey is the config key that lets episodes fail.
const MaxFailedKey = "train.grpo.max_failed_episodes"

// releaseLimit bounds the release of all instances, unless tool_timeout is longer. It is half the grace period of a
// rendered RayJob's pods. Tests shorten it.
var releaseLimit = 5 * time.Minute

// Start is the row with which an episode begins.
type Start struct {
	Where    string `json:"-"` // this and the next three are as in Completion
	Prompt   string `json:"prompt"`
	Row      string `json:"row"`
	HasCells bool   `json:"has_cells"`
	Seed     uint64 `json:"seed"`    // of Python's random number generators
	Factory  string `json:"factory"` // set by Reset: the key in a dictionary of environments
}

// episodeOutcome is the worker's report on the reset or the get_reward of one episode.
type episodeOutcome struct {
	Observation string
	Retried     *pyworker.FunctionError // of a first reset
	Failure     *pyworker.FunctionError
}

// episodeState is what a Set remembers of its environment's episodes.
type episodeState struct {
	failures        []error // by episode, since the last Reset
	retried, failed int     // since Open
	doneAttribute   string  // see SuggestedDoneAttribute
	warned          bool    // of a missing done attribute

	played           []playOutcome     // by episode of the last Play
	warnings         map[string]string // likewise
	printedTraceback bool
}

// Reset ends all earlier episodes and begins episode i with starts[i], on an instance of the environment that
// it reuses if it can. It returns the text from each reset, which is empty for None or without an environment.
// A reset that raises or times out is repeated once, on a new instance. If that fails too, so does Reset, unless
// Options.EpisodesMayFail is set; see Failure.
func (s *Set) Reset(ctx context.Context, starts []Start) (observations []string, err error) {
	observations = make([]string, len(starts))
	if s.options.Environment == "" {
		return observations, nil
	}
	// A new instance may start a server or load data, as an import does.
	timeout := max(s.options.ToolTimeout, pyworker.ImportTimeout)
	r := resetRequest{
		Function: s.options.Environment, Run: s.run, Starts: slices.Clone(starts),
		Images: s.options.Images, Timeout: timeout.Seconds(),
	}
	for i, start := range starts {
		if r.Starts[i].Factory, err = s.factoryOf(start.Row); err != nil {
			return nil, fmt.Errorf("%s: %w", start.Where, err)
		}
	}
	failedOn := func(i int, err error) error {
		return fmt.Errorf("reset of %s failed on %s: %w", r.Function, starts[i].Where, err)
	}
	s.episodes.failures = make([]error, len(starts))
	var result struct {
		Episodes               []episodeOutcome
		DoneAttribute, Warning string
	}
	err = s.callPython(ctx, r, pyworker.Limit{Timeout: timeout, Key: toolTimeoutKey}, &result)
	if i, ok := failedIndex(err); ok {
		return nil, failedOn(i, err)
	} else if err != nil {
		return nil, fmt.Errorf("reset of %s failed: %w", r.Function, err)
	}
	s.episodes.doneAttribute = result.DoneAttribute
	if result.Warning != "" && !s.episodes.warned {
		s.episodes.warned = true
		s.logWarning(r.Function, result.Warning)
	}
	for i, outcome := range result.Episodes {
		observations[i] = outcome.Observation
		if outcome.Failure != nil {
			if err := s.failEpisode(i, failedOn(i, s.withAdvice(outcome.Failure))); err != nil {
				return nil, err
			}
		} else if outcome.Retried != nil {
			s.episodes.retried++
			if isPowerOfTwo(s.episodes.retried) {
				s.warnf("repeated %s on a new instance so far; the last: %v", text.Count(s.episodes.retried, "reset"), failedOn(i, outcome.Retried))
			}
		}
	}
	return observations, nil
}

// isPowerOfTwo spaces out repeated warnings.
func isPowerOfTwo(n int) bool { return bits.OnesCount(uint(n)) == 1 }

// failEpisode records why an episode failed, or returns that as an error if episodes may not fail.
func (s *Set) failEpisode(episode int, cause error) error {
	if !s.options.EpisodesMayFail {
		return fmt.Errorf("%w; to leave out such episodes, set %s to a share such as 0.5", cause, MaxFailedKey)
	}
	s.episodes.failures[episode] = cause
	s.episodes.failed++
	if isPowerOfTwo(s.episodes.failed) {
		s.warnf("left out %s on rank %d so far; the last: %v", text.Count(s.episodes.failed, "failed episode"), s.options.Rank, cause)
	}
	return nil
}

// EndEpisodes prepares Score for episodes whose instances have since begun others. From then on, get_reward and any function
// that raises without the argument environments have only NaN.
func (s *Set) EndEpisodes() {
	s.run.EpisodesEnded = s.options.Environment != "" || s.options.Episode != ""
	s.episodes.failures = nil
}

// Failure returns why an episode of the last Reset has failed, in its reset or in get_reward, or nil if it has not.
// An episode whose reset has failed must not call tools.
func (s *Set) Failure(episode int) error {
	if episode >= len(s.episodes.failures) {
		return nil
	}
	return s.episodes.failures[episode]
}

// SuggestedDoneAttribute returns the name of an attribute, such as done, that seems to end the episodes of the
// last Reset. It is empty if there is none.
func (s *Set) SuggestedDoneAttribute() string { return s.episodes.doneAttribute }

// getRewards returns the environment's get_reward for each completion of r, and records those that fail.
func (s *Set) getRewards(ctx context.Context, r batchRequest) ([]*float64, error) {
	if s.options.Episode != "" {
		return s.playedRewards(r.Batch), nil
	}
	failedOn := func(batch []Completion, err error) error {
		return fmt.Errorf("reward %s failed on %s: %w", r.Function, describeRows(batch), err)
	}
	var result struct {
		Values   []*float64
		Episodes []episodeOutcome
	}
	limit := pyworker.Limit{Timeout: s.options.Timeout, Key: "train.grpo.reward_timeout"}
	err := s.callPython(ctx, getRewardRequest{r, limit.Timeout.Seconds()}, limit, &result)
	if i, ok := failedIndex(err); ok {
		return nil, failedOn(r.Batch[i:i+1], err)
	} else if err != nil {
		return nil, failedOn(r.Batch, err)
	}
	for i, outcome := range result.Episodes {
		if outcome.Failure == nil {
			continue
		}
		if err := s.failEpisode(r.Batch[i].Episode, failedOn(r.Batch[i:i+1], s.withAdvice(outcome.Failure))); err != nil {
			return nil, err
		}
	}
	return result.Values, nil
}

// Score returns values[reward][completion], where NaN stands for None. step is the number of completed updates.
// A failed episode has only NaN, and no function receives one whose reset has failed. Score blocks for up to the
// timeout per call, and ticks ctx's watchdog meanwhile. After a crash, a cancellation or a function's timeout,
// all later calls of Python fail.
func (s *Set) Score(ctx context.Context, step int, batch []Completion) ([][]float64, error) {
	hasFailed := func(c Completion) bool { return s.Failure(c.Episode) != nil }
	var begun []Completion
	var places []int // of begun in batch
	for i, c := range batch {
		if !hasFailed(c) {
			begun, places = append(begun, c), append(places, i)
		}
	}
	values, err := s.scoreAll(ctx, step, begun)
	for f, scores := range values {
		values[f] = slices.Repeat([]float64{math.NaN()}, len(batch))
		for k, score := range scores {
			if !hasFailed(begun[k]) {
				values[f][places[k]] = score
			}
		}
	}
	return values, err
}

// Release ends any running calls, runs the __del__ of each instance of the environment and then the atexit handlers, and
// ends Python with the processes that it started. Each instance gets tool_timeout. When ctx ends, or after releaseLimit,
// the remaining ones are abandoned with a warning. Release may be repeated, and s may be nil.
func (s *Set) Release(ctx context.Context) {
	if s == nil || s.python == nil {
		return
	}
	s.released.Do(func() {
		var err error
		if s.python.HasToolbox && !s.python.HasEnded() {
			limit := max(releaseLimit, s.options.ToolTimeout)
			ctx, cancel := context.WithTimeoutCause(ctx, limit, fmt.Errorf("releasing them took more than %v", limit))
			defer cancel()
			var result struct{ Warning string }
			err = s.python.Call(ctx, pyworker.ReleaseRequest{Timeout: s.options.ToolTimeout.Seconds()}, s.toolLimit(), &result)
			s.logWarning("the Python code", result.Warning)
		} else {
			err = errors.New("python3 had already ended")
		}
		s.python.Stop()
		if n := s.python.Unreleased(); n > 0 {
			err = cmp.Or(err, fmt.Errorf("__del__ took more than train.grpo.tool_timeout (%v)", s.options.ToolTimeout))
			s.warnf("abandoned %s of %s, which may still hold remote resources: %v", text.Count(n, "instance"), s.options.Environment, err)
		}
	})
}

// Close is Release without a limit of the caller's.
func (s *Set) Close() { s.Release(context.Background()) }
