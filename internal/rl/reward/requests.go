package reward

import (
	"github.com/gofsdp/gofsdp/internal/eval/score"
	"github.com/gofsdp/gofsdp/internal/rl/pydeps"
)

// The operations of the worker. Each has a TypedDict of the same name in messages.py. Timeouts are in seconds, and
// apply to each call of the user's code.

// loadRequest is what the operations that import the user's code share.
type loadRequest struct {
	Function string `json:"function"` // FILE.py:NAME
	pydeps.Location
	Seed uint64 `json:"seed"`
}

type loadRewardRequest struct {
	loadRequest
	MaxCompletionLength int    `json:"max_completion_length"`
	Arguments           string `json:"arguments"` // a JSON object
}

type loadAdvantagesRequest struct{ loadRequest }

type loadToolRequest struct{ loadRequest }

type loadEnvironmentRequest struct {
	loadRequest
	InstanceSeed   string  `json:"instance_seed"` // from which each constructor gets its own
	DoneAttribute  string  `json:"done_attribute"`
	MayFail        bool    `json:"may_fail"`
	ReleaseTimeout float64 `json:"release_timeout"`
}

type loadEpisodeRequest struct {
	loadRequest
	ModelName    string `json:"model_name"`
	ScoreRefusal string `json:"score_refusal"`
}

// batchRequest is what the operations on completions share.
type batchRequest struct {
	Function string       `json:"function"`
	Seed     uint64       `json:"seed"`
	Rank     int          `json:"rank"`
	Step     int          `json:"step"`
	Run      Run          `json:"run"`
	Batch    []Completion `json:"batch"`
}

type scoreRequest struct {
	batchRequest
	Quiet bool `json:"quiet"` // print no traceback
	Trial bool `json:"trial"` // the call precedes training
	// RenderedPrompts has one for each completion if the function has the parameter prompt_str.
	RenderedPrompts []string `json:"rendered_prompts"`
	// Replies and GroundTruths have the results of convention.inputs for each completion.
	Replies      []string `json:"replies"`
	GroundTruths []string `json:"ground_truths"`
}

type advantagesRequest struct {
	batchRequest
	Group          groupArguments `json:"group"`
	SequenceRatios bool           `json:"sequence_ratios"`
}

type getRewardRequest struct {
	batchRequest
	Timeout float64 `json:"timeout"`
}

type resetRequest struct {
	Function string  `json:"function"`
	Run      Run     `json:"run"`
	Starts   []Start `json:"starts"`
	Images   bool    `json:"images"` // observations may have some
	Timeout  float64 `json:"timeout"`
}

type callRequest struct {
	Episode  int              `json:"episode"`
	Calls    []score.ToolCall `json:"calls"`
	Seed     uint64           `json:"seed"`
	MaxBytes int              `json:"max_bytes"` // of each result
	Images   bool             `json:"images"`    // results may have some
	Timeout  float64          `json:"timeout"`
}

type playRequest struct {
	Function string           `json:"function"`
	Run      Run              `json:"run"`
	Players  []Player         `json:"players"`  // to start; only a rollout's first request has any
	Activity map[int]Activity `json:"activity"` // by episode, if it has changed
	Timeout  float64          `json:"timeout"`
}

func (loadRewardRequest) Op() string      { return "load_reward" }
func (loadAdvantagesRequest) Op() string  { return "load_advantages" }
func (loadToolRequest) Op() string        { return "load_tool" }
func (loadEnvironmentRequest) Op() string { return "load_environment" }
func (loadEpisodeRequest) Op() string     { return "load_episode" }
func (scoreRequest) Op() string           { return "score" }
func (advantagesRequest) Op() string      { return "advantages" }
func (getRewardRequest) Op() string       { return "get_reward" }
func (resetRequest) Op() string           { return "reset" }
func (callRequest) Op() string            { return "call" }
func (playRequest) Op() string            { return "play" }
