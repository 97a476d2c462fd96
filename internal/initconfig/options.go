package initconfig

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/batch/imagefeed"
	"github.com/gofsdp/gofsdp/internal/checkpoint/peft"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/planner/defaults"
	"github.com/gofsdp/gofsdp/internal/preflight/inputs"
	"github.com/gofsdp/gofsdp/internal/rl/reward"
	"github.com/gofsdp/gofsdp/internal/train"
	"github.com/gofsdp/gofsdp/internal/trained"
)

// draftBuilder fills a draft with what the flags, the recipe and the model decide. It reads no rows.
type draftBuilder struct{ *draft }

func (db draftBuilder) build(ctx context.Context, log func(string, ...any)) (err error) {
	var m *defaults.Model
	if db.options.Recipe.Command != nil {
		if m, err = db.importRecipe(ctx, log); err != nil {
			return cmp.Or(ctx.Err(), exit.User(err))
		}
	}
	if err := db.apply(db.options); err != nil {
		return exit.User(err)
	}
	db.applyWarmupRatio()
	if err := inputs.CheckEscapes(db.cfg, log); err != nil {
		return err
	}
	for _, input := range db.inputs() {
		if !utf8.ValidString(input) {
			return exit.User(fmt.Errorf("%q is not UTF-8, so YAML cannot hold it; rename it", input))
		}
	}
	if m == nil || len(db.cfg.Train.NewTokens) > 0 {
		if m, err = openModel(ctx, db.options.Model, db.cfg.Train, db.cfg.Data.CacheDir, log); err != nil {
			return err
		}
	}
	db.Model, db.earlier = m, trained.Load(ctx, m.Name, m.Local)
	db.describeModel(m)
	if err := db.chooseVision(m); err != nil {
		return exit.User(err)
	}
	return db.chooseDriftAndReplay(m)
}

// checkColumnFlags rejects flags that contradict others.
func (db draftBuilder) checkColumnFlags() error {
	n := db.options.Columns
	for _, f := range []struct {
		flag  string
		given bool
		keys  string
	}{
		{"--prompt-column", n.Prompt != nil, "template.prompt template.text template.each"},
		{"--instruction", n.Instruction != "", "template.prompt template.text"},
		{"--answer-column", n.Answers != nil, "template.completion template.chosen template.text template.each"},
		{"--rejected-column", n.Rejected != "", "template.completion template.rejected template.text"},
		{"--image-column", n.Image != "", "images.column"},
	} {
		for key := range strings.FieldsSeq(f.keys) {
			onlyStopsInheritance := "data."+key == trained.PromptKey && db.cfg.Data.Template.Prompt == ""
			if f.given && db.fixed["data."+key] && !onlyStopsInheritance {
				return fmt.Errorf("%s: cannot be combined with --set data.%s; leave out one of them", f.flag, key)
			}
		}
	}
	switch {
	case slices.Contains(n.Prompt, ""):
		return errors.New("--prompt-column: is empty; name a column")
	case n.Rejected != "" && db.cfg.Train.Generates():
		return fmt.Errorf("--rejected-column: selects DPO, but %s selects GRPO; leave out one of them", db.grpoFlag())
	case slices.Contains(n.Answers, ""):
		return errors.New("--answer-column: is empty; name a column")
	case n.Rejected != "" && len(n.Answers) > 1:
		return errors.New("--rejected-column: a pair has one --answer-column; for replies in several columns, set data.template.chosen and data.template.rejected")
	case n.Preference != "" && (n.Rejected == "" || n.Answers == nil):
		return errors.New("--preference-column: needs the two replies in --answer-column and --rejected-column")
	}
	for i, answer := range n.Answers {
		if answer == columnPlaceholder { // readSets reports it, with the columns
			continue
		}
		if answer == n.Rejected || answer == n.Preference || slices.Contains(n.Prompt, answer) || slices.Contains(n.Answers[:i], answer) {
			return fmt.Errorf("--answer-column: %.40q is also named by another flag; give each column one role", answer)
		}
	}
	_, err := n.Each()
	return err
}

// applyEpisode puts --episode into the configuration. It runs no code.
func (db draftBuilder) applyEpisode(entry string) error {
	g := &db.cfg.Train.GRPO
	g.Episode = cmp.Or(entry, g.Episode)
	switch {
	case g.Episode == "":
		return nil
	case len(g.Tools) > 0 || g.EnvironmentFactory != "":
		return errors.New("--episode: cannot be combined with --tool or --environment; call the tools in the function")
	case entry != "" && db.fixed[reward.EpisodeKey]:
		return fmt.Errorf("--episode: cannot be combined with --set %s; leave out one of them", reward.EpisodeKey)
	}
	if err := cmp.Or(reward.CheckToolSpec(g.Episode), reward.CheckSource(".", g.Episode)); err != nil {
		return fmt.Errorf("--episode: %w", err)
	}
	db.explain(reward.EpisodeKey, "calls the model, and returns the reward; it runs without a sandbox")
	db.set(reward.MaxFailedKey, maxFailedEpisodes, "episodes that raise or time out are left out; the run stops beyond this share of a rollout")
	return nil
}

// apply puts the options into the configuration.
func (db draftBuilder) apply(o Options) error {
	db.cfg.Model, db.cfg.Data.Format = o.Model, cmp.Or(o.Format, data.FormatAuto)
	for _, arg := range o.Data {
		db.cfg.Data.Path = append(db.cfg.Data.Path, DataPath(arg))
	}
	setsSource := slices.ContainsFunc(o.Set, func(assignment string) bool { return strings.HasPrefix(assignment, "data.sources.") })
	if sources := sourcesOf(db.cfg.Data.Path); setsSource || len(sources) < len(o.Data) {
		db.cfg.Data.Path, db.cfg.Data.Sources = nil, sources
	}
	if db.imported != nil {
		if db.imported.hasSources() { // in the recipe's order, in which a path may recur
			db.cfg.Data.Path, db.cfg.Data.Sources = nil, nil
			for _, path := range o.Data {
				db.cfg.Data.Sources = append(db.cfg.Data.Sources, data.Source{Path: []string{DataPath(path)}})
			}
		}
		db.applyRecipe()
	}
	if len(o.Rewards) > 0 || o.Environment != "" || o.Episode != "" { // the advice for an unknown key depends on the objective
		db.cfg.Train.Objective = "grpo"
	}
	for _, assignment := range o.Set {
		key, _, _ := strings.Cut(assignment, "=")
		if key = strings.TrimSpace(key); key == "model" || key == "data.path" || key == "data.sources" {
			return fmt.Errorf("--set %s: name the model with --model, and the data with --data", key)
		}
		db.binding.Set(assignment)
		db.fixed[key] = true
		db.explain(key, defaults.SetReason)
	}
	db.cfg.Data.ChatTemplate = cmp.Or(o.ChatTemplate, db.cfg.Data.ChatTemplate)
	if err := cmp.Or(db.applyTools(o), db.applyRewards(o.Rewards), db.checkColumnFlags()); err != nil {
		return err
	}
	if db.imported != nil && db.imported.RewardsOrigin != "" {
		db.explain("train.grpo.rewards", "%s", db.imported.RewardsOrigin)
	}
	// Keys of other sections may depend on values that are not chosen yet, so they are checked last.
	rows := db.cfg.Data
	rows.Images.Column = "unknown" // images would allow a fixed prompt
	invalid := len(rows.Check()) > 0 || !db.cfg.Train.Generates() && o.Columns.Answers == nil && db.cfg.Data.CheckAnswers() != nil
	sources := db.binding.Sources()
	for key := range db.fixed {
		invalid = invalid || sources[key].Name == ""
	}
	if invalid {
		return db.binding.Check()
	}
	return nil
}

func (db draftBuilder) describeModel(m *defaults.Model) {
	size := fmt.Sprintf("%.3gM", float64(m.Config.NumParams())/1e6)
	if m.Config.NumParams() >= 999.5e6 {
		size = fmt.Sprintf("%.3gB", float64(m.Config.NumParams())/1e9)
	}
	if m.IsAdapter {
		db.explain("model", "an adapter, which is trained further; its base has %s parameters", size)
		return
	}
	if m.Pretrained {
		db.explain("model", "%s parameters, pretrained", size)
		return
	}
	db.explain("model", "%s parameters, randomly initialized", size)
	db.notef("%s has no weights, so it is trained from scratch; to fine-tune, name a Hub model (OWNER/NAME) or a directory with weights", m.Name)
	if m.Tokenizer == nil {
		db.set("data.tokenizer", data.TokenizerTrain, "the model has none")
	}
}

const (
	replayKey   = "data.replay"
	replayShare = 0.1
)

// chooseDriftAndReplay sets the keys that need a chat model. If the weights turn out to be a base model's,
// the run skips drift, and warns of replay.
func (db draftBuilder) chooseDriftAndReplay(m *defaults.Model) error {
	if !m.Pretrained || !m.HasChatTemplate() || db.cfg.Train.Weights == "fresh" {
		if db.options.Replay {
			db.Notes = append(db.Notes, "--replay is left out, because "+m.Name+" is not a trained chat model, and so has no replies to keep")
		}
		return nil
	}
	db.set("train.drift", true, "measures how the replies to general prompts change")
	if db.options.Replay {
		db.set(replayKey, replayShare, "share of examples that are the base's own replies, against forgetting")
	}
	if db.cfg.Data.Replay > 0 && db.cfg.Train.Generates() {
		return defaults.ErrReplayObjective
	}
	return nil
}

// applyRewards selects GRPO if there is a reward, or an environment, which may have its own. It runs no code.
func (db draftBuilder) applyRewards(specs []string) error {
	t := &db.cfg.Train
	if t.GRPO.Rewards = append(t.GRPO.Rewards, specs...); len(t.GRPO.Rewards) == 0 && !db.hasEnvironment() {
		const needsReward = "needs a reward; add --reward answer or --reward FILE.py:FUNCTION"
		if db.hasTools() {
			return errors.New("--tool: " + needsReward)
		} else if t.UsesRewards() {
			return errors.New("--set train.objective=grpo: " + needsReward)
		}
		return nil
	}
	db.set("train.objective", "grpo", "learns from the rewards of its own replies")
	if !t.UsesRewards() {
		return fmt.Errorf("%s: selects GRPO, but --set makes train.objective %s; leave out one of them", db.grpoFlag(), t.Objective)
	}
	if len(t.GRPO.Rewards) > 0 {
		db.explain("train.grpo.rewards", "a reply's reward is their sum; reward_weights changes their shares")
	}
	for _, entry := range t.GRPO.Rewards {
		spec, err := reward.Parse(entry)
		if err = cmp.Or(err, reward.CheckSource(".", entry)); err != nil {
			return fmt.Errorf("--reward: %w", err)
		}
		db.rewards = append(db.rewards, spec)
	}
	if entry := t.GRPO.Advantages; entry != "" {
		if err := cmp.Or(reward.CheckToolSpec(entry), reward.CheckSource(".", entry)); err != nil {
			return fmt.Errorf("%s: %w", reward.AdvantagesKey, err)
		}
	}
	if !db.hasEnvironment() && !slices.ContainsFunc(db.rewards, func(s reward.Spec) bool { return s.Kind != reward.Length }) {
		db.Notes = append(db.Notes, "a length penalty alone does not reward good replies; add another --reward")
	}
	return nil
}

// applyTools puts --tool and --environment into the configuration. It runs no code.
func (db draftBuilder) applyTools(o Options) error {
	g := &db.cfg.Train.GRPO
	if o.Environment != "" && db.fixed[reward.EnvironmentKey] {
		return fmt.Errorf("--environment: cannot be combined with --set %s; leave out one of them", reward.EnvironmentKey)
	}
	g.Tools, g.EnvironmentFactory = append(g.Tools, o.Tools...), cmp.Or(o.Environment, g.EnvironmentFactory)
	if err := db.applyEpisode(o.Episode); err != nil || db.hasEpisodeFunction() {
		return err
	}
	for i, entry := range db.toolCode() {
		flag := "--tool"
		key := reward.ToolsKey
		reason := "they run the model's arguments without a sandbox"
		if i == len(g.Tools) {
			flag = "--environment"
			key = reward.EnvironmentKey
			reason = "its methods run the model's arguments without a sandbox"
		}
		if err := cmp.Or(reward.CheckToolSpec(entry), reward.CheckSource(".", entry)); err != nil {
			return fmt.Errorf("%s: %w", flag, err)
		}
		db.explain(key, "%s", reason)
	}
	if db.hasEnvironment() {
		db.set(reward.MaxFailedKey, maxFailedEpisodes, "episodes whose environment fails are left out; the run stops beyond this share of a rollout")
	}
	return nil
}

const trainVisionKey = "train.vision.train"

// chooseVision decides whether the vision encoder is trained, and checks that the model allows it.
func (db draftBuilder) chooseVision(m *defaults.Model) error {
	t := &db.cfg.Train
	if db.options.TrainVision {
		if !imagefeed.Supports(m.Source) {
			return fmt.Errorf("--train-vision: %s has no vision encoder; name a model such as Qwen/Qwen3.5-4B, or leave out the flag", m.Name)
		}
		if db.fixed[trainVisionKey] && !t.Vision.Train {
			return errors.New("--train-vision: contradicts --set train.vision.train=false; leave out one of them")
		}
		db.set(trainVisionKey, true, "also trains the vision encoder, for images unlike those of pretraining")
	}
	_, a, err := peft.Resolve(m.Local, t.LoRA.BaseModel)
	if err != nil {
		return err
	}
	adapted := a != nil && peft.AdaptsTower(a.Spec)
	if adapted {
		db.set(trainVisionKey, true, "the adapter also adapts the vision encoder")
	}
	if adapted || t.Vision.Train { // checkParts checks the other keys, some of which need the rank that useLoRA sets
		vision := train.Settings{Vision: t.Vision, Weights: t.Weights, LoRA: train.LoRA{BaseModel: t.LoRA.BaseModel}}
		_, err = vision.ResolveModel(m.Local)
	}
	return err
}
