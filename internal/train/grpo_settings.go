package train

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/decode"
	"github.com/gofsdp/gofsdp/internal/rl/grpo"
	"github.com/gofsdp/gofsdp/internal/rl/pydeps"
	"github.com/gofsdp/gofsdp/internal/rl/reward"
	"github.com/gofsdp/gofsdp/internal/rl/rollout"
)

// GRPO holds the settings of Group Relative Policy Optimization. Keys that TRL has keep its meaning.
type GRPO struct {
	Rewards        []string      `yaml:"rewards" input:"code" resume:"fixed" default:"[]" help:"Reward functions: built-in names, such as answer, or Python functions and classes written for TRL, verl, EasyR1 or ms-swift, as FILE.py:NAME."`
	RewardWeights  []float64     `yaml:"reward_weights" resume:"fixed" default:"[]" help:"Weight of each reward function in the sum; empty gives each a weight of 1."`
	RewardFiles    []string      `yaml:"reward_files" input:"code_files" resume:"free" default:"[]" help:"Modules, data files and directories that the Python rewards need. They are uploaded with the job."`
	RewardPackages []string      `yaml:"reward_packages" input:"packages" resume:"free" default:"[]" help:"pip requirements and local wheels that Ray installs for the Python rewards. Wheels are uploaded with the job. A local run installs nothing."`
	RewardTimeout  time.Duration `yaml:"reward_timeout" resume:"free" default:"5m" min:"1ms" help:"Time after which one call of a Python reward function is killed."`
	// RewardArguments is a JSON object, or empty.
	RewardArguments string `yaml:"reward_arguments" accepts:"mapping" resume:"fixed" default:"" help:"Fixed keyword arguments for the Python rewards, such as {format_weight: 0.1}, like verl's reward_kwargs. Each reward gets those that it accepts."`

	PromptsPerStep      int     `yaml:"prompts_per_step" resume:"fixed" default:"8" min:"1" max:"65536" help:"Prompts per optimizer step, summed over all ranks. It replaces train.batch. A multiple of the ranks keeps all of them busy."`
	NumGenerations      int     `yaml:"num_generations" resume:"fixed" default:"8" min:"1" max:"1024" help:"Completions sampled for each prompt. They form a group, within which rewards are compared. 1 is only for an episode function that scores its calls."`
	MaxCompletionLength int     `yaml:"max_completion_length" resume:"fixed" default:"256" min:"1" help:"Maximum tokens of a completion, with its stop token. The prompt and this many tokens must fit in data.sequence_length."`
	Temperature         float64 `yaml:"temperature" resume:"fixed" default:"1" min:"0.01" max:"100" help:"Temperature of sampling, and of the log-probabilities that are trained."`
	ScaleRewards        string  `yaml:"scale_rewards" resume:"fixed" default:"group" enum:"group,batch,none" help:"Divide advantages by the standard deviation of the rewards of their group, of the whole rollout, or by nothing."`
	GenerationBatch     int     `yaml:"generation_batch" resume:"free" default:"0" min:"0" max:"1024" help:"Completions that each rank generates at once. Without cache_tokens, each gets a KV cache for the longest completion. 0 chooses as many as the pool of KV pages suits, up to the rank's share of a rollout (at most 128, or 64 on CPUs without cache_tokens)."`
	CacheTokens         int     `yaml:"cache_tokens" resume:"free" default:"0" min:"0" max:"1000000000" help:"Tokens in each rank's pool of KV pages, which its completions share. If the pool runs out, the youngest completion is computed again later, with the same result. 0 takes what memory allows."`
	EnableThinking      string  `yaml:"enable_thinking" resume:"fixed" default:"auto" enum:"auto,true,false" help:"The chat template's enable_thinking, for models such as Qwen3; auto uses the model's default."`

	UpdatesPerRollout        int     `yaml:"updates_per_rollout" resume:"fixed" default:"1" min:"1" max:"64" help:"Steps whose completions are generated together, which is faster on GPUs. Each completion is still trained once; the later steps use the clipped ratio to the sampling policy."`
	Epsilon                  float64 `yaml:"epsilon" resume:"fixed" default:"0.2" min:"0.000001" max:"1" help:"With several updates per rollout, the probability ratio is clipped below at 1 - epsilon."`
	EpsilonHigh              float64 `yaml:"epsilon_high" resume:"fixed" default:"0" min:"0" max:"100" help:"The ratio is clipped above at 1 + epsilon_high; 0 uses epsilon."`
	MaskTruncatedCompletions bool    `yaml:"mask_truncated_completions" resume:"fixed" default:"false" help:"Leave completions that reach max_completion_length out of the loss. Their rewards still count in their group's mean."`
	Beta                     float64 `yaml:"beta" resume:"fixed" default:"0" min:"0" max:"100" help:"Weight of the KL term, which keeps the policy near the initial model. It costs one more forward pass, and host memory for two copies of the trainable weights."`

	LossType                string  `yaml:"loss_type" resume:"fixed" default:"dapo" enum:"dapo,grpo,dr_grpo" help:"How the tokens' losses are averaged: dapo over all tokens, grpo within each completion and then over completions, dr_grpo as if each completion had max_completion_length tokens."`
	ImportanceSamplingLevel string  `yaml:"importance_sampling_level" resume:"fixed" default:"token" enum:"token,sequence" help:"With several updates per rollout, clip the probability ratio of each token, or one ratio per completion (GSPO). sequence costs one more forward pass in a rollout's later steps."`
	TopP                    float64 `yaml:"top_p" resume:"fixed" default:"1" min:"0.01" max:"1" help:"Cumulative probability for nucleus (top-p) sampling. The trained log-probabilities stay those of the whole distribution."`
	MaxSamplingRounds       int     `yaml:"max_sampling_rounds" resume:"fixed" default:"1" min:"1" max:"64" help:"Rounds of sampling in a rollout. Each round after the first replaces the groups with equal rewards by groups for other prompts, as in DAPO; 1 replaces none."`
	Advantages              string  `yaml:"advantages" input:"code" resume:"fixed" default:"" help:"A Python function, as FILE.py:FUNCTION, that replaces the built-in advantages. It gets one scored group, and returns a number for each completion or for each token."`

	Tools                    []string      `yaml:"tools" input:"code" resume:"fixed" default:"[]" help:"Python functions that the model may call, written for TRL, as FILE.py:FUNCTION. They run the model's arguments without a sandbox."`
	EnvironmentFactory       string        `yaml:"environment_factory" input:"code" resume:"fixed" default:"" help:"An environment written for TRL, as FILE.py:NAME: a class, a function that returns an instance, or a dictionary of those. Its public methods are tools."`
	MaxToolCallingIterations int           `yaml:"max_tool_calling_iterations" resume:"fixed" default:"-1" min:"-1" help:"Maximum turns of an episode whose calls are run; -1 leaves only the limit of max_completion_length, and 0 runs no tool."`
	ToolTimeout              time.Duration `yaml:"tool_timeout" resume:"free" default:"1m" min:"1ms" help:"Time after which one call of a tool is interrupted, and gives an error as its result."`
	MaxPromptLength          int           `yaml:"max_prompt_length" resume:"free" default:"0" min:"0" help:"With tools, the maximum tokens of a prompt with their schemas and the text from reset. It sizes the KV caches; 0 uses data.sequence_length - max_completion_length."`
	MaxFailedEpisodes        float64       `yaml:"max_failed_episodes" resume:"free" default:"0" min:"0" max:"1" help:"Share of a rollout's episodes whose environment may fail in reset or get_reward. They are left out; beyond this share, the run saves and stops."`
	DoneAttribute            string        `yaml:"done_attribute" resume:"fixed" default:"" help:"Attribute or property of the environment, such as done. An episode ends when it is true after a call."`

	Episode           string `yaml:"episode" input:"code" resume:"fixed" default:"" help:"Your own agent loop, as FILE.py:FUNCTION. It gets a row and the model, which it calls through an OpenAI-compatible endpoint, and returns a reward. max_prompt_length and max_completion_length then bound each call, and tool_timeout the time between calls."`
	MaxEpisodeCalls   int    `yaml:"max_episode_calls" resume:"fixed" default:"64" min:"1" max:"4096" help:"Maximum calls of the model by one run of the episode function. Further requests are refused."`
	MaxEpisodeImages  int    `yaml:"max_episode_images" resume:"fixed" default:"0" min:"0" max:"4096" help:"Maximum distinct images that the requests or the tools of one episode add to those of its row. Above 0, it needs updates_per_rollout: 1."`
	SeparateReasoning bool   `yaml:"separate_reasoning" resume:"fixed" default:"false" help:"Give the episode function a reply's reasoning in reasoning_content, and never in content, as servers with a reasoning parser do. Otherwise content has the whole reply, unless the request has tools."`

	// LongestPrompt is no key of a configuration. Check sets it from the data, so that a KV cache
	// can be shorter than a sequence. 0 means unknown.
	LongestPrompt int `yaml:"-" json:"-"`
}

const (
	objectiveGRPO = "grpo"
	// maxAutoGenerationBatch bounds the memory of the KV caches unless generation_batch is set.
	maxAutoGenerationBatch = 64
	// maxPooledGenerationBatch replaces it where cache_tokens bounds that memory. Wider passes gain little.
	maxPooledGenerationBatch = 128
	// grpoPrefill is the prompt tokens per KV cache in one pass. Few suffice, since a group shares its prompt.
	grpoPrefill = 8
	// agentPrefillRows is the least rows of an agent's widest pass. Each episode prefills its own observations, and
	// with few caches, grpoPrefill would leave those GEMMs bound by reading the weights.
	agentPrefillRows = 192
)

// IsGRPO reports whether the objective is grpo. To learn what an objective does, ask Generates or UsesRewards.
func (s Settings) IsGRPO() bool { return s.Objective == objectiveGRPO }

func (g GRPO) updates() int   { return grpo.Settings(g).Updates() }
func (g GRPO) hasTools() bool { return grpo.Settings(g).HasTools() }

func (g GRPO) hasEnvironment() bool { return grpo.Settings(g).Environment() != "" }

// isSet reports whether v is neither its key's default nor, as in settings built in Go, zero.
func isSet[T comparable](v, byDefault T) bool { return v != byDefault && v != *new(T) }

func (s Settings) checkGRPO(selected bool) (errs []error) {
	g := s.GRPO
	reject := func(wrong bool, key, format string, args ...any) {
		if wrong {
			errs = append(errs, fmt.Errorf("train."+key+": "+format, args...))
		}
	}
	if !selected {
		unused := func(key string, set bool) {
			reject(set && s.Infers(), "grpo."+key, "has no effect with train.inference: %s; remove the key", s.Inference)
			reject(set && !s.Infers(), "grpo."+key, "has no effect, because train.objective is %s; set that to grpo, or remove the key", s.objective().name)
		}
		unused("prompts_per_step", isSet(g.PromptsPerStep, 8))
		unused("num_generations", isSet(g.NumGenerations, 8))
		unused("max_completion_length", isSet(g.MaxCompletionLength, 256))
		unused("temperature", isSet(g.Temperature, 1))
		unused("scale_rewards", isSet(g.ScaleRewards, "group"))
		unused("updates_per_rollout", g.updates() > 1)
		unused("epsilon", isSet(g.Epsilon, grpo.DefaultEpsilon))
		unused("epsilon_high", g.EpsilonHigh > 0)
		unused("mask_truncated_completions", g.MaskTruncatedCompletions)
		unused("generation_batch", g.GenerationBatch > 0)
		unused("cache_tokens", g.CacheTokens > 0)
		unused("enable_thinking", isSet(g.EnableThinking, "auto"))
		unused("beta", g.Beta > 0)
		unused("loss_type", isSet(g.LossType, "dapo"))
		unused("importance_sampling_level", isSet(g.ImportanceSamplingLevel, "token"))
		unused("advantages", g.Advantages != "")
		unused("top_p", isSet(g.TopP, 1))
		unused("max_sampling_rounds", g.MaxSamplingRounds > 1)
		scores, callsTools := s.Inference == InferTask, s.Inference == InferTask || s.Inference == InferGenerate
		if !scores {
			unused("rewards", len(g.Rewards) > 0)
			unused("reward_weights", len(g.RewardWeights) > 0)
			unused("reward_arguments", g.RewardArguments != "")
			unused("reward_timeout", isSet(g.RewardTimeout, 5*time.Minute))
		}
		if !callsTools {
			unused("reward_files", len(g.RewardFiles) > 0)
			unused("reward_packages", len(g.RewardPackages) > 0)
			unused("tools", len(g.Tools) > 0)
			unused("environment_factory", g.EnvironmentFactory != "")
			unused("episode", g.Episode != "")
			unused("max_episode_calls", isSet(g.MaxEpisodeCalls, grpo.DefaultEpisodeCalls))
			unused("separate_reasoning", g.SeparateReasoning)
			unused("max_episode_images", g.MaxEpisodeImages > 0)
			unused("max_tool_calling_iterations", g.MaxToolCallingIterations > 0)
			unused("tool_timeout", isSet(g.ToolTimeout, time.Minute))
			unused("max_prompt_length", g.MaxPromptLength > 0)
			unused("max_failed_episodes", g.MaxFailedEpisodes > 0)
			unused("done_attribute", g.DoneAttribute != "")
			return errs
		}
		reject(scores && len(g.Tools) > 0 && len(g.Rewards) == 0 && g.EnvironmentFactory == "", "grpo.rewards", "is empty; name a reward for the episodes, such as answer")
		return append(errs, g.checkCode(math.MaxInt)...) // the job's limit is checked when it is known
	}
	reject(g.NumGenerations == 1 && g.Episode == "", "grpo.num_generations", "1 is below the minimum, 2, because rewards are compared within a group")
	reject(g.MaxEpisodeImages > 0 && g.updates() > 1, "grpo.updates_per_rollout", "must be 1 with train.grpo.max_episode_images, because checkpoints hold no images")
	reject(g.Episode != "" && grpo.Settings(g).SequenceRatios() && g.updates() > 1, "grpo.importance_sampling_level",
		"sequence needs all of an episode in one micro-batch, which train.grpo.episode does not ensure; set it to token, or updates_per_rollout to 1")
	reject(len(g.Rewards) == 0 && !g.hasEnvironment(), "grpo.rewards", "is empty; name at least one reward, such as answer or rewards.py:FUNCTION")
	errs = append(errs, g.checkCode(g.MaxCompletionLength)...)
	if g.Advantages != "" {
		err := reward.CheckToolSpec(g.Advantages)
		reject(err != nil, "grpo.advantages", "%w", err)
		reject(g.MaxSamplingRounds > 1, "grpo.max_sampling_rounds", "cannot be combined with train.grpo.advantages, which may train on the tied groups that it would replace; remove one of them")
	}
	reject(g.Beta > 0 && s.Optimizer.Stochastic, "grpo.beta", "cannot be combined with train.optimizer.stochastic_rounding, which the reference's pass would undo; remove one of them")
	if g.hasTools() {
		reject(s.Task.enabled(), "task", "cannot be combined with tools, because its replies would call none; evaluate on data.validation, or run gofsdp eval on the export")
	}
	const notForGRPO = "does not apply to train.objective: grpo; remove it, and "
	reject(isSet(s.Batch, 8), "batch", notForGRPO+"set train.grpo.prompts_per_step")
	reject(s.MaxExamplesPerStep > 0, "max_examples_per_step", notForGRPO+"set train.grpo.prompts_per_step")
	reject(s.ExamplesPerStep > 0, "examples_per_step", notForGRPO+"set train.grpo.prompts_per_step and train.lr")
	reject(0 < g.CacheTokens && g.CacheTokens <= g.MaxCompletionLength, "grpo.cache_tokens",
		"%d cannot hold a prompt and a completion of %d tokens; set at least their sum plus %d, or 0 to take what memory allows",
		g.CacheTokens, g.MaxCompletionLength, 2*device.PageLen)
	reject(isSet(s.Task.Batch, 16), "task.batch", notForGRPO+"set train.grpo.generation_batch")
	reject(s.Baseline == "beat", "baseline", notForGRPO+"use train.task.min_accuracy to fail a run that learns too little")
	reject(s.InitStopTokens, "init_stop_tokens", notForGRPO+"begin with a model that ends its replies, such as the result of supervised training")
	return errs
}

// checkCode checks the keys of rewards and tools, which inference jobs also use.
func (g GRPO) checkCode(maxCompletionLength int) (errs []error) {
	reject := func(wrong bool, key, format string, args ...any) {
		if wrong {
			errs = append(errs, fmt.Errorf("train."+key+": "+format, args...))
		}
	}
	for _, entry := range g.Rewards {
		spec, err := reward.Parse(entry)
		err = cmp.Or(err, spec.CheckLength(maxCompletionLength))
		reject(err != nil, "grpo.rewards", "%w", err)
	}
	for _, entry := range g.RewardPackages {
		_, err := pydeps.ParsePackage(entry)
		reject(err != nil, "grpo.reward_packages", "%w", err)
	}
	if g.RewardArguments != "" {
		_, err := reward.ArgumentNames(g.RewardArguments)
		reject(err != nil, "grpo.reward_arguments", "%w", err)
		reject(!slices.ContainsFunc(g.Rewards, isPythonReward), "grpo.reward_arguments", "has no effect without a Python function in train.grpo.rewards; remove it")
	}
	if n := len(g.RewardWeights); n > 0 {
		reject(n != len(g.Rewards), "grpo.reward_weights", "has %s for %s; give one for each, or none", Number(n, "weight"), Number(len(g.Rewards), "reward"))
		reject(slices.Equal(g.RewardWeights, make([]float64, n)), "grpo.reward_weights", "all are 0, which leaves nothing to learn; give a reward another weight")
	}
	for _, entry := range g.Tools {
		err := reward.CheckToolSpec(entry)
		reject(err != nil, "grpo.tools", "%w", err)
	}
	if g.EnvironmentFactory != "" {
		err := reward.CheckToolSpec(g.EnvironmentFactory)
		reject(err != nil, "grpo.environment_factory", "%w", err)
	} else {
		const needsEnvironment = "has no effect without train.grpo.environment_factory; remove it"
		reject(g.MaxFailedEpisodes > 0 && g.Episode == "", "grpo.max_failed_episodes", needsEnvironment)
		reject(g.DoneAttribute != "", "grpo.done_attribute", needsEnvironment)
	}
	if g.Episode != "" {
		err := reward.CheckToolSpec(g.Episode)
		reject(err != nil, "grpo.episode", "%w", err)
		reject(len(g.Tools) > 0 || g.EnvironmentFactory != "", "grpo.episode", "cannot be combined with train.grpo.tools or train.grpo.environment_factory; call the tools in the function")
		reject(g.MaxToolCallingIterations > 0, "grpo.max_tool_calling_iterations", "has no effect with train.grpo.episode; set train.grpo.max_episode_calls")
	} else {
		reject(isSet(g.MaxEpisodeCalls, grpo.DefaultEpisodeCalls), "grpo.max_episode_calls", "has no effect without train.grpo.episode; remove it")
		reject(g.SeparateReasoning, "grpo.separate_reasoning", "has no effect without train.grpo.episode; remove it")
	}
	if !g.hasTools() {
		reject(g.MaxEpisodeImages > 0, "grpo.max_episode_images", "has no effect without train.grpo.episode, tools or environment_factory; remove it")
		const needsTools = "has no effect without train.grpo.tools or environment_factory; remove it"
		reject(g.MaxToolCallingIterations > 0, "grpo.max_tool_calling_iterations", needsTools)
		reject(isSet(g.ToolTimeout, time.Minute), "grpo.tool_timeout", needsTools)
		reject(g.MaxPromptLength > 0, "grpo.max_prompt_length", needsTools)
	}
	return errs
}

// StepsOverPrompts returns the number of steps of a GRPO run with that many training prompts.
// Prompts of the next epoch fill up the last step.
func (s Settings) StepsOverPrompts(prompts int) int {
	visits := s.Epochs * prompts
	if !s.DropsLastBatch {
		visits += s.GRPO.PromptsPerStep - 1
	}
	return cmp.Or(s.Steps, max(visits/s.GRPO.PromptsPerStep, 1))
}

// planGRPO sets what GRPO needs of the engine on one of that many ranks.
func (s Settings) planGRPO(o *fsdp.Options, ranks int) {
	g, length := s.GRPO, min(o.SeqLen, o.Model.MaxPositions)
	o.SharePrefixes = true
	o.VariableBatch = true
	o.Temperature = g.Temperature
	o.Reference = g.Beta > 0
	o.RowWeights = g.updates() > 1 || g.Beta > 0 // a probability ratio and the KL term depend on the row's loss
	o.KnownRowWeights, o.EvalAtTemperature = !o.RowWeights, g.Beta > 0 || grpo.Settings(g).RecomputesLogProbs(o.Int8)
	groups, longest := (g.PromptsPerStep+ranks-1)/ranks, cmp.Or(g.LongestPrompt, max(o.SeqLen-g.MaxCompletionLength, 1))
	if g.hasTools() { // the rows lack the schemas
		longest = grpo.Settings(g).PromptLimit(o.SeqLen)
	}
	shared := longest
	if g.hasEnvironment() { // it can give each member of a group its own prompt
		shared = 1
	}
	branches := g.NumGenerations
	if g.Episode != "" {
		branches *= grpo.Settings(g).MaxCalls()
	}
	o.MicroBatches = (rollout.MaxSequences(groups, branches, shared,
		longest-shared+g.MaxCompletionLength, o.SeqLen) + o.Seqs - 1) / o.Seqs
	if !s.Task.enabled() && len(s.Sample.Prompts) == 0 { // those have prompts of their own
		length = min(length, longest+g.MaxCompletionLength)
	}
	rolloutGroups := (g.updates()*g.PromptsPerStep + ranks - 1) / ranks
	limit := maxAutoGenerationBatch
	if g.CacheTokens > 0 {
		limit = maxPooledGenerationBatch
	}
	d := &o.Decoding
	*d = fsdp.Decoding{
		Seqs: cmp.Or(g.GenerationBatch, min(rolloutGroups*g.NumGenerations, limit)), CacheLen: length,
		CacheTokens: g.CacheTokens, Transient: true, Sample: true, Snapshots: g.Episode != "",
	}
	decode.RaisePoolToMinimum(d)
	if g.GenerationBatch == 0 {
		d.Seqs = decode.PoolSequences(o)
	}
	perSlot := grpoPrefill
	if g.hasTools() {
		perSlot = max(perSlot, min(agentPrefillRows, length)/d.Seqs)
	}
	d.Prefill = min(perSlot, length)
}
