package reward

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/tidwall/gjson"

	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/eval/score"
	"github.com/gofsdp/gofsdp/internal/rl/pyworker"
)

// The config keys that name Python code.
const (
	RewardsKey     = "train.grpo.rewards"
	ToolsKey       = "train.grpo.tools"
	EnvironmentKey = "train.grpo.environment_factory"
)

// DefaultToolTimeout limits one call of a tool.
const DefaultToolTimeout = time.Minute

const toolTimeoutKey = "train.grpo.tool_timeout"

// toolLimit applies train.grpo.tool_timeout to each call of a request.
func (s *Set) toolLimit() pyworker.Limit {
	return pyworker.Limit{Timeout: s.options.ToolTimeout, Key: toolTimeoutKey}
}

// Result is the outcome of one call of a tool.
type Result struct {
	Content string // valid UTF-8; empty if TooLong
	Failed  bool   // the tool raised an exception, timed out or does not exist; Content has the error
	TooLong bool
	Done    bool // the environment has ended the episode, in any call of this turn
}

// CheckToolSpec checks the syntax of an entry of train.grpo.tools, environment_factory or advantages. It does no I/O.
func CheckToolSpec(entry string) error {
	if spec, _ := Parse(entry); spec.Kind != Python {
		return fmt.Errorf("%q: expected a local Python file and a name that it defines, as FILE.py:NAME", entry)
	}
	return nil
}

// Entries joins the values of the keys that name code. The result can be passed as specs to package pydeps.
func Entries(rewards, tools []string, optional ...string) []string {
	return slices.DeleteFunc(slices.Concat(rewards, tools, optional), func(entry string) bool { return entry == "" })
}

// EnvironmentName returns the metric name of an environment's get_reward, which differs from Names(specs).
func EnvironmentName(specs []string, environment string) string {
	return Names(append(slices.Clip(specs), environment))[len(specs)]
}

// loadTools imports the tools, and then the environment, whose schemas include theirs.
func (s *Set) loadTools(ctx context.Context) error {
	o := s.options
	load := func(entry string, complete func(loadRequest) pyworker.Request) (loadResult, error) {
		result, err := s.load(ctx, entry, complete)
		if err == nil || s.python != nil && s.python.Unreleased() > 0 {
			s.python.HasToolbox = true
		}
		s.schemas, s.byColumn = result.Schemas, result.ByColumn
		return result, err
	}
	for _, entry := range s.options.Tools {
		if _, err := load(entry, func(r loadRequest) pyworker.Request { return loadToolRequest{r} }); err != nil {
			return fmt.Errorf("%s: %w", ToolsKey, err)
		}
	}
	if entry := s.options.Environment; entry != "" {
		result, err := load(entry, func(r loadRequest) pyworker.Request {
			return loadEnvironmentRequest{
				loadRequest: r, InstanceSeed: fmt.Sprint(o.Seed, o.Rank), DoneAttribute: o.DoneAttribute,
				MayFail: o.EpisodesMayFail, ReleaseTimeout: o.ToolTimeout.Seconds(),
			}
		})
		if err != nil {
			return fmt.Errorf("%s: %w", EnvironmentKey, err)
		}
		if result.HasReward {
			s.specs = append(s.specs, Spec{Kind: Python, entry: entry, ofEnvironment: true})
		}
	}
	return nil
}

// factoryOf returns the name of a row's environment, which is empty unless there is a dictionary of factories.
func (s *Set) factoryOf(row string) (string, error) {
	if !s.byColumn {
		return "", nil
	}
	column := gjson.Get(row, "environment")
	if _, ok := s.schemas[column.String()]; ok && column.Type != gjson.Null {
		return column.String(), nil
	}
	return "", exit.User(fmt.Errorf(`%s is a dictionary, so the column "environment" must be one of %s, but it is %s`, s.options.Environment,
		text.Safef("%s", strings.Join(slices.Sorted(maps.Keys(s.schemas)), ", ")), text.Safef("%.80s", cmp.Or(column.Raw, "missing"))))
}

// Schemas returns the definitions of the tools that a row's episodes can call, as a JSON list. row is a JSON
// object. It does not call Python, and is safe for concurrent use.
func (s *Set) Schemas(row string) (string, error) {
	factory, err := s.factoryOf(row)
	if err != nil {
		return "", err
	}
	return cmp.Or(s.schemas[factory], "[]"), nil
}

// HasTools reports whether any episode can call a tool. An environment may have only reset and get_reward.
func (s *Set) HasTools() bool {
	return slices.ContainsFunc(slices.Collect(maps.Values(s.schemas)), func(schemas string) bool { return schemas != "[]" })
}

// Call runs the calls of one turn of an episode, and returns their results in order. A result of more than
// maxBytes is TooLong. Call blocks, and ticks ctx's watchdog meanwhile. Many calls of Call may run at once,
// but not together with Reset or Score.
//
// An error means that a tool returned an image without Options.Images, could not be interrupted or crashed Python, or that ctx ended.
// After any but the first of these, all pending and later calls of Python fail.
func (s *Set) Call(ctx context.Context, episode int, calls []score.ToolCall, seed uint64, maxBytes int) ([]Result, error) {
	if len(calls) == 0 {
		return nil, nil
	}
	if s.schemas == nil {
		return nil, fmt.Errorf("cannot call the tool %.80q without %s or %s", calls[0].Name, ToolsKey, EnvironmentKey)
	}
	r := callRequest{
		Episode: episode, Calls: calls, Seed: seed, MaxBytes: maxBytes,
		Images: s.options.Images, Timeout: s.options.ToolTimeout.Seconds(),
	}
	limit := s.toolLimit()
	limit.Tools = toolNames(calls)
	var response struct {
		Done    bool
		Results []struct {
			Result
			Image bool
		}
	}
	if err := s.python.Call(ctx, r, limit, &response); err != nil {
		return nil, err
	}
	results := make([]Result, len(calls))
	for i, result := range response.Results {
		if result.Image {
			return nil, exit.User(fmt.Errorf("the tool %s returned an image; set train.grpo.max_episode_images, or return text", calls[i].Name))
		}
		results[i] = result.Result
		results[i].Done = response.Done
	}
	return results, nil
}

// toolNames lists the first names, which are untrusted text from the model.
func toolNames(calls []score.ToolCall) string {
	var names []string
	for _, call := range calls[:min(len(calls), 4)] {
		names = append(names, text.Safef("%.80s", call.Name))
	}
	return cmp.Or(strings.Join(names, " or "), "without a name")
}
