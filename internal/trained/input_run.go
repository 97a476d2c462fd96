package trained

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/data/columns"
	"github.com/gofsdp/gofsdp/internal/data/rowdecode"
	"github.com/gofsdp/gofsdp/internal/rl/reward"
	"github.com/gofsdp/gofsdp/internal/storage/hfcache"
)

// followRun also returns the quoted name of the config that it has followed.
func (in Input) followRun(ctx context.Context, run config.Config) (followed []string, from string, _ error) {
	task, rows := run.Train.Task, in.Rows
	isTask := !in.ForLoss && SameFiles(task.Path, in.Args)
	isRunData := in.areAmong(slices.Concat(run.Data.TrainingPaths(), run.Data.Validation))
	var earlier earlierReading
	if !isRunData && !isTask {
		earlier = in.Trained.previousStage(ctx).readingFor(ctx, *rows, run)
	}
	if earlier.otherTask { // its prompts and its scoring belong to its templates
		in.Trained = earlier.stage
		return in.followRun(ctx, *earlier.stage.Run)
	} else if !isRunData && !isTask {
		if err := in.checkLabels(ctx, run); err != nil {
			return nil, "", err
		}
	}
	if !isTask && SameFiles(run.Data.Validation, in.Args) { // the data section reads it, and no source
		run.Data.Path, run.Data.Sources = rows.Path, nil
	}
	if !isRunData && !isTask && run.Data.System != in.Trained.System && // the system prompt that the run's rows shared
		!readDatasets(ctx, config.Config{Data: *rows})[0].isRendered() {
		run.Data.System = in.Trained.System
	}
	// Each row of another file gets the instruction once, whatever its layout. The run's own files are read as it read them.
	if !isRunData && !isTask || in.IsExplicit(InstructionKey) || in.IsExplicit(PromptKey) {
		run.Data.Instruction = in.Trained.Instruction.String()
		if templatesShareInstruction(run.Data) || in.IsExplicit(InstructionKey) {
			run.Data.Template = withoutInstruction(run.Data.Template)
		}
	}
	if earlier.stage.Run != nil {
		earlier.template.Chat = run.Data.Template.Chat
		run.Data.Template, run.Data.Rows = earlier.template, data.FormatAuto
	}
	if t := &run.Data.Template; in.IsExplicit(completionKey) && t.Prompt != "" && t.Chosen == "" {
		t.Completion = rows.Template.Completion // the rows need not have the run's answers
	}
	r, err := in.reading(ctx, run)
	if err != nil {
		return nil, "", err
	}
	if in.IsExplicit(PromptKey) && r.Settings.Template.Prompt == "" { // the other templates may be those of whole chats
		r.Settings.Template = rowdecode.Template{Chat: r.Settings.Template.Chat}
	}
	if r.Source >= 0 {
		followed = append(followed, fmt.Sprint("the settings of data.sources.", r.Source))
	}
	followed = append(followed, in.followChat(r.Settings.Template.Chat)...)
	own := rowFields(rows)
	for i, f := range rowFields(&r.Settings) {
		if f.IsSet() && in.inherits(f) {
			*own[i].Value, followed = *f.Value, append(followed, f.Key)
		}
	}
	rows.Format = r.Settings.Format
	if !in.IsExplicit("data.include") {
		rows.Include = r.Settings.Include
	}
	inherit(&followed, "data.images.link_target", &rows.Images.LinkTarget, run.Data.Images.LinkTarget)
	inherit(&followed, "data.images.strip_prefix", &rows.Images.StripPrefix, run.Data.Images.StripPrefix)
	if root := r.Settings.Images.Root; hfcache.Exists(root) && (isRunData || isTask || in.sharesImages(ctx, run.Data)) {
		inherit(&followed, "data.images.root", &rows.Images.Root, root)
	}
	if !in.IsExplicit("data.empty_answers") {
		rows.EmptyAnswers = r.Settings.EmptyAnswers
	}
	if !in.IsExplicit("data.min_kept") {
		rows.MinKept = run.Data.MinKept
	}
	if in.ForLoss {
		if !in.IsExplicit("data.bad_rows") {
			rows.BadRows = r.Settings.BadRows
		}
		if isRunData { // other files get a length that holds their examples
			inherit(&followed, "data.sequence_length", &rows.SequenceLength, run.Data.SequenceLength)
		}
	}
	in.followWholeRows(&followed, recordOf(run.Data))
	in.followEpisodes(&followed, run)
	// The list of references whose first one was trained.
	if in.Task != nil && task.UsesHeldOut() && task.Aliases && !r.Detected && in.inherits(rowField{Key: completionKey, Layout: true}) {
		inherit(&followed, "train.task.answer", &in.Task.Answer, task.Answer)
	}
	if in.Task != nil && isTask {
		inherit(&followed, "train.task.limit", &in.Task.Limit, task.Limit)
	}
	if in.Task != nil && (isTask || in.GRPO != nil || !slices.Contains(r.Columns, "choices")) {
		in.followScoring(&followed, in.Trained.Scoring)
		inherit(&followed, "train.task.max_new_tokens", &in.Task.MaxNewTokens, task.MaxNewTokens)
		if !isTask {
			inherit(&followed, "train.grpo.max_completion_length", &in.Task.MaxNewTokens, run.Data.CompletionLength)
		}
		inherit(&followed, "train.task.think", &in.Task.Think, task.Think)
	}
	return followed, strconv.Quote(in.Trained.ConfigFile), nil
}

// sharesImages reports whether the files are in the folder of the run's data, and their paths do not start
// there. Files elsewhere may have other images of the same names.
func (in Input) sharesImages(ctx context.Context, run data.Settings) bool {
	isNeighbor := func(path string) bool {
		return SameFiles([]string{filepath.Dir(path)}, []string{filepath.Dir(in.Args[0])})
	}
	return slices.ContainsFunc(run.TrainingPaths(), isNeighbor) && len(in.Rows.ImagePaths(ctx)) == 0
}

// reading returns the run's way to read the files, and warns where that is not the way of training.
// It fails if no single source of the run decides that.
func (in Input) reading(ctx context.Context, run config.Config) (data.Reading, error) {
	paths, format := in.Rows.Path, in.Rows.Format
	r := run.Data.ReadingOf(ctx, paths, format, in.ForLoss)
	if t := run.Train.Task; !in.ForLoss && t.Prompt+t.Answer != "" {
		// The task's templates also serve other files that have their columns, unless those are the data's.
		s := data.TaskRows{Path: paths, Prompt: t.Prompt, Answer: t.Answer}.Settings(ctx, run.Data)
		isData := SameFiles(run.Data.Path, in.Args) && !SameFiles(t.Path, in.Args) && r.Columns != nil
		if asTask := s.ReadingOf(ctx, paths, format, in.Task != nil); !isData && !asTask.Detected && asTask.Columns != nil {
			asTask.Source = r.Source
			return asTask, nil
		}
	}
	hasTemplates := slices.ContainsFunc(recordOf(run.Data).Settings, func(key string) bool {
		return strings.HasPrefix(key, "data.template.")
	})
	// A prompt is also read without the columns of the answer's template, which may have been that of whole chats.
	lacksColumn := func(path string) bool { return !slices.Contains(r.Columns, topColumn(path)) }
	if t := &r.Settings.Template; r.Columns != nil && t.Prompt == "" && !in.Trained.Instruction.IsZero() &&
		slices.ContainsFunc(columns.PathsIn(t.Completion), lacksColumn) {
		r.Detected, *t = true, rowdecode.Template{Chat: t.Chat}
	}
	if r.Detected && hasTemplates && in.Trained.Instruction.IsZero() && in.inherits(rowField{Key: PromptKey, Layout: true}) {
		in.Log("warning: the run's data.template does not apply to these rows, so they are read without it; to format them as in training, give it with --set")
	}
	for i := 1; i < len(in.Args) && i < len(paths) && len(run.Data.Sources) > 1; i++ {
		own := func(i int) []rowField {
			return rowFields(new(run.Data.ReadingOf(ctx, paths[i:i+1], format, in.ForLoss).Settings))
		}
		if !slices.EqualFunc(own(0), own(i), func(a, b rowField) bool { return *a.Value == *b.Value || !in.inherits(a) }) {
			return r, fmt.Errorf("%q and %q match data.sources with different settings; run the command once for each", paths[0], paths[i])
		}
	}
	return r, r.CheckWording(func(key string) string {
		field := rowField{Key: key, Layout: key == PromptKey || key == completionKey}
		if !in.inherits(field) || key == completionKey && !in.needsAnswers() ||
			key == SystemKey && !readDatasets(ctx, config.Config{Data: *in.Rows})[0].lacksSystem() {
			return ""
		}
		return key
	})
}

// FollowEpisodes is the part of Follow that completes GRPO, for rows that are read as the model's run read them.
func (in Input) FollowEpisodes() {
	var followed []string
	in.followEpisodes(&followed, *in.Trained.Run)
	if followed != nil {
		in.Log("note: as in training, %s", strings.Join(followed, ", "))
	}
}

// followEpisodes takes the run's limits of episodes, and the weights and arguments of the same rewards. It never takes code.
func (in Input) followEpisodes(followed *[]string, run config.Config) {
	own, used := in.GRPO, run.Train.GRPO
	if own == nil {
		return
	}
	if run.Data.Tools && own.HasTools() {
		if own.Episode != "" {
			in.override(followed, "train.grpo.max_episode_calls", &own.MaxEpisodeCalls, used.MaxEpisodeCalls)
			in.override(followed, reward.MaxFailedKey, &own.MaxFailedEpisodes, used.MaxFailedEpisodes)
			in.override(followed, SeparateReasoningKey, &own.SeparateReasoning, used.SeparateReasoning)
		} else {
			in.override(followed, "train.grpo.max_tool_calling_iterations", &own.MaxToolCallingIterations, used.MaxToolCallingIterations)
		}
		in.override(followed, "train.grpo.max_episode_images", &own.MaxEpisodeImages, used.MaxEpisodeImages)
		in.override(followed, "train.grpo.tool_timeout", &own.ToolTimeout, used.ToolTimeout)
		if own.EnvironmentFactory != "" {
			in.override(followed, reward.MaxFailedKey, &own.MaxFailedEpisodes, used.MaxFailedEpisodes)
			in.override(followed, "train.grpo.done_attribute", &own.DoneAttribute, used.DoneAttribute)
		}
		if (own.Episode == "") == (used.Episode == "") { // the key bounds either the first prompt or each call
			own.MaxPromptLength = max(own.MaxPromptLength,
				cmp.Or(used.MaxPromptLength, run.Data.SequenceLength-used.MaxCompletionLength))
		}
	}
	if weights := weightsFor(own.Rewards, used.Rewards, used.RewardWeights); len(own.RewardWeights) == 0 && weights != nil {
		own.RewardWeights, *followed = weights, append(*followed, fmt.Sprint("train.grpo.reward_weights=", weights))
	}
	if sharesFunction(own.Rewards, used.Rewards) {
		in.override(followed, "train.grpo.restore_think_tag", &own.RestoreThinkTag, used.RestoreThinkTag)
	}
	if used.RewardArguments != "" && !in.IsExplicit(reward.ArgumentsKey) && sharesFunction(own.Rewards, used.Rewards) {
		own.RewardArguments, *followed = used.RewardArguments, append(*followed, reward.ArgumentsKey)
	}
}

// weightsFor returns the weights of a run's rewards in the order of own, or nil if own has other rewards.
func weightsFor(own, used []string, usedWeights []float64) (weights []float64) {
	if len(own) != len(used) || len(usedWeights) != len(used) {
		return nil
	}
	for i, name := range reward.Names(own) {
		at := slices.Index(reward.Names(used), name)
		if at < 0 {
			return nil
		}
		if used[at] != own[i] && slices.Contains(used, own[i]) { // patterns are named by their order
			at = slices.Index(used, own[i])
		}
		weights = append(weights, usedWeights[at])
	}
	return weights
}

// sharesFunction reports whether two lists of rewards have a Python function of the same name.
func sharesFunction(a, b []string) bool {
	return slices.ContainsFunc(a, func(entry string) bool {
		spec, _ := reward.Parse(entry)
		return spec.Kind == reward.Python && slices.Contains(reward.Names(b), reward.Names([]string{entry})[0])
	})
}

// FollowsPlainRun reports whether the model was trained on plain prompts, or the files are those of its run, whose reading holds.
func (in Input) FollowsPlainRun() bool {
	run := in.Trained.Run
	return in.Trained.keepsPromptsPlain() ||
		run != nil && in.areAmong(slices.Concat(run.Data.TrainingPaths(), run.Data.Validation, run.Train.Task.Path))
}

// areAmong reports whether every argument is one of a run's paths, or matches one as a glob.
func (in Input) areAmong(paths []string) bool {
	return !slices.ContainsFunc(in.Args, func(arg string) bool {
		return !slices.ContainsFunc(paths, func(path string) bool {
			matches, _ := filepath.Match(path, arg) // a malformed pattern is a plain name
			return matches || SameFiles([]string{path}, []string{arg})
		})
	})
}

// SameFiles compares a run's paths with arguments. The run may have started in another directory, so
// a path that does not exist here is compared with the end of the argument's.
func SameFiles(configured, args []string) bool {
	return slices.EqualFunc(configured, args, func(path, arg string) bool {
		if info, err := os.Stat(path); err == nil {
			other, err := os.Stat(arg)
			return err == nil && os.SameFile(info, other)
		}
		absolute, _ := filepath.Abs(arg)
		return path == arg || strings.HasSuffix(absolute, string(filepath.Separator)+filepath.Clean(path))
	})
}

// BySource groups the files by the source of the model's run that they follow. It returns nothing
// unless that run has several.
func (in Input) BySource(ctx context.Context) (parts []Input, sources []int) {
	run := in.Trained.Run
	if len(in.Args) < 2 || run == nil || len(run.Data.Sources) < 2 || SameFiles(run.Data.Validation, in.Args) {
		return nil, nil
	}
	if len(in.Args) != len(in.Rows.Path) { // a Hub dataset has several files
		in.Args = in.Rows.Path
	}
	for i, path := range in.Rows.Path {
		source := run.Data.ReadingOf(ctx, []string{path}, in.Rows.Format, true).Source
		if !slices.Contains(sources, source) {
			empty, rows := in, *in.Rows
			empty.Args = nil
			empty.Rows = &rows
			rows.Path = nil
			parts, sources = append(parts, empty), append(sources, source)
		}
		part := &parts[slices.Index(sources, source)]
		part.Args, part.Rows.Path = append(part.Args, in.Args[i]), append(part.Rows.Path, path)
	}
	return parts, sources
}
