package reward

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/base/thirdparty"
	"github.com/gofsdp/gofsdp/internal/rl/pyworker"
)

const (
	// EpisodeKey is the config key of the user's episode function.
	EpisodeKey = "train.grpo.episode"
	// ModelName is what that function sends as the model of its requests.
	ModelName = "tuned"
)

// Player is an episode for the function to run.
type Player struct {
	Start         // its Prompt is a list of messages
	URL    string `json:"url"`
	Key    string `json:"key"`
	Client Client `json:"-"`
}

// Client is the endpoint's view of an episode.
type Client interface {
	Activity() Activity
	// Answered returns the number of replies so far, and why the last request was refused, or nil.
	Answered() (replies int, refusal error)
	// End is called when the function has returned, failed or timed out.
	End()
}

// Activity tells the worker when an episode's timeout begins anew.
type Activity struct {
	Calls   int  `json:"calls"`
	Pending bool `json:"pending"` // a call awaits its reply
	Stopped bool `json:"stopped"` // the endpoint has ended the episode, so that an exception is no failure
}

// CallScore is what an episode passed to model.score. A nil Reward leaves the call untrained.
type CallScore struct {
	Reward *float64
	Group  string
}

// playOutcome is the worker's report on an episode that has ended.
type playOutcome struct {
	Index     int
	Reward    *float64
	Scores    map[string]CallScore // by the response's id
	Failure   *pyworker.FunctionError
	Traceback string
}

func (s *Set) loadEpisode(ctx context.Context) error {
	o := s.options
	if o.Episode == "" {
		return nil
	}
	_, err := s.load(ctx, o.Episode, func(r loadRequest) pyworker.Request {
		return loadEpisodeRequest{loadRequest: r, ModelName: ModelName, ScoreRefusal: o.ScoreRefusal}
	})
	if err != nil {
		return err
	}
	s.python.HasToolbox = true
	s.specs = append(s.specs, Spec{Kind: Python, entry: o.Episode, ofEnvironment: true})
	return nil
}

// Play runs the episode function for all players at once, until each has ended. Score then has their results as
// its last reward. An exception or a timeout is an error unless Options.EpisodesMayFail is set; see Failure.
func (s *Set) Play(ctx context.Context, players []Player) error {
	s.episodes.failures = make([]error, len(players))
	s.episodes.played = make([]playOutcome, len(players))
	reported := map[int]Activity{} // of the running episodes
	for i := range players {
		reported[i] = Activity{}
	}
	r := playRequest{Function: s.options.Episode, Run: s.run, Players: players, Timeout: s.options.ToolTimeout.Seconds()}
	var failure error
	for len(reported) > 0 {
		r.Activity = map[int]Activity{}
		for i, last := range reported {
			if failure != nil {
				players[i].Client.End()
			}
			if now := players[i].Client.Activity(); now != last {
				r.Activity[i] = now
				reported[i] = now
			}
		}
		var result struct {
			Played   []playOutcome
			Warnings map[string]string
		}
		err := s.callPython(ctx, r, s.toolLimit(), &result)
		if i, ok := failedIndex(err); ok {
			return fmt.Errorf("the episode %s failed on %s: %w", r.Function, players[i].Where, err)
		} else if err != nil {
			return fmt.Errorf("the episode %s failed: %w", r.Function, err)
		}
		r.Players = nil
		s.episodes.warnings = result.Warnings
		for _, outcome := range result.Played {
			delete(reported, outcome.Index)
			failure = cmp.Or(failure, s.endEpisode(players[outcome.Index], outcome))
		}
	}
	return failure
}

func (s *Set) endEpisode(p Player, outcome playOutcome) error {
	if p.Client.Activity().Stopped {
		return nil
	}
	p.Client.End()
	replies, refusal := p.Client.Answered()
	var cause error
	switch {
	case outcome.Failure != nil:
		cause = s.withAdvice(outcome.Failure)
	case replies > 0, outcome.Reward == nil && len(s.specs) == 1: // the latter has no reward at all
		s.episodes.played[outcome.Index] = outcome
		return nil
	case refusal != nil:
		cause = errors.New("it got no reply from the model")
	default:
		cause = ErrNoCall
	}
	if refusal != nil && !thirdparty.FrameworkRepeats(cause, refusal) { // a framework may hide or shorten it
		cause = fmt.Errorf("%w; its last request was refused: %s", cause, text.Safef("%v", refusal))
	}
	if !s.episodes.printedTraceback && outcome.Traceback != "" {
		s.episodes.printedTraceback = true
		fmt.Fprint(cmp.Or[io.Writer](s.options.Output, os.Stderr), outcome.Traceback)
	}
	return s.failEpisode(outcome.Index, fmt.Errorf("the episode %s failed on %s: %w", s.options.Episode, p.Where, cause))
}

// ErrNoCall is the failure of an episode without a request. Its reward says nothing about the model.
var ErrNoCall = errors.New("it returned without calling the model; use model.chat, or give each episode its own client, " +
	"with model.base_url and model.api_key and without a cache (cache=False in DSPy); return None if a row needs no call")

// PlayWarnings returns the warnings about the function in the last Play. Equal keys mean the same warning.
func (s *Set) PlayWarnings() map[string]string {
	warnings := map[string]string{}
	for key, warning := range s.episodes.warnings {
		warnings[key] = s.options.Episode + " " + warning
	}
	return warnings
}

// CallScores returns what an episode of the last Play passed to model.score, by the response's id.
func (s *Set) CallScores(episode int) map[string]CallScore { return s.episodes.played[episode].Scores }

func (s *Set) playedRewards(batch []Completion) (values []*float64) {
	for _, c := range batch {
		values = append(values, s.episodes.played[c.Episode].Reward)
	}
	return values
}
