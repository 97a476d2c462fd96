package recipe

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/config/trainerkeys"
	"github.com/gofsdp/gofsdp/internal/base/redact"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/checkpoint/peft"
	"github.com/gofsdp/gofsdp/internal/data/chat"
	"github.com/gofsdp/gofsdp/internal/initconfig/script"
	"github.com/gofsdp/gofsdp/internal/storage/hfcache"
)

// pythonScript imports the job that a script's trainer holds at train(). Its arguments follow TRL's table.
type pythonScript struct{ *script.Job }

// runScript runs the script of the command, and makes its job the recipe's.
func (r *Recipe) runScript(ctx context.Context) (err error) {
	o, c := r.options, r.command.script
	if o.Data != nil || o.NamesColumns {
		return errors.New("--data and the flags for columns: the script decides which rows are trained, and how; change it there")
	}
	c.Env, c.Args = r.command.env, r.command.args
	if r.command.launcher != "" || o.GPUs > 0 {
		c.Processes, _ = r.gpus()
		if len(r.problems) > 0 {
			return r.refusal()
		}
	}
	if _, omitsRank := r.command.launch["no_local_rank"]; r.command.launcher == "deepspeed" && !omitsRank {
		c.Args = append([]string{"--local_rank=0"}, c.Args...)
	}
	name := text.ShellJoin(c.Program)
	o.Log("running %s until it calls train(); its PyTorch models get no weights, but this is no sandbox", name)
	if r.result, err = c.Run(ctx, o.Output); err != nil {
		return err
	}
	job, table := r.result.Job, *trainerkeys.TRL
	table.Version = r.result.Versions["trl"]
	if table.Version == "" || job != nil && slices.Contains([]string{"Trainer", "Seq2SeqTrainer"}, job.Trainer) {
		table.Name, table.Version = "transformers", r.result.Versions["transformers"]
	}
	r.trainer, r.importer = &table, pythonScript{job}
	r.addFindings()
	switch {
	case r.result.Error != "":
		failure := text.Safef("%s failed, so no config was written: %s", name, redact.Text(r.result.Error))
		return errors.Join(errors.New(failure+"\nit ran on "+r.result.Libraries()), r.refusal())
	case job == nil && r.result.Launch == nil:
		return r.refusal()
	}
	return nil
}

// addFindings takes the script's refusals, except those whose advice the flags have followed.
func (r *Recipe) addFindings() {
	for _, f := range r.result.Refusals {
		isTool := slices.Contains([]string{"tools", "environment_factory", "rollout_func"}, f.Key)
		switch {
		case (f.Key == "reward_funcs" || f.Key == "reward_files") && r.options.NamesRewards:
		case f.Key == "merge_and_unload" && r.options.Model != "" && !r.namesScriptModel():
			r.differs(f.Key, "--model takes the place of the merged model")
		case isTool && r.options.NamesTools:
			r.differs(f.Key, "the code that init was given takes its place")
		default:
			r.refuseFinding(f)
		}
	}
	for _, f := range r.result.Differences {
		r.differs(f.Key, "%s", f.Text)
	}
}

// namesScriptModel reports whether --model is the model that the script has loaded.
func (r *Recipe) namesScriptModel() bool {
	if r.result.Job == nil {
		return false
	}
	loaded, loadedErr := os.Stat(r.result.Job.Model.Name)
	named, namedErr := os.Stat(text.ExpandHome(r.options.Model))
	return r.result.Job.Model.Name == r.options.Model || loadedErr == nil && namedErr == nil && os.SameFile(loaded, named)
}

// refuseFinding refuses at a line of the script, unless --ignore accepts the key.
func (r *Recipe) refuseFinding(f script.Finding) {
	if !f.Fatal && slices.Contains(r.options.Ignore, f.Key) {
		r.accepted[f.Key] = true
	} else {
		r.addProblem(problem{key: f.Key, text: text.Safef("%s", f.Text), place: f.Place, fatal: f.Fatal})
	}
}

// appliedArguments have made the model and the tokens, so nothing is left of them to carry.
var appliedArguments = strings.Fields(`model_init_kwargs ref_model_init_kwargs dataset_kwargs dataset_text_field dataset_batch_size
	chat_template_path eos_token packing packing_strategy assistant_only_loss completion_only_loss truncation_mode chars_per_token
	num_of_sequences label_pad_token_id padding_value is_encoder_decoder model_adapter_name ref_adapter_name force_use_ref_model
	use_logits_to_keep use_num_logits_to_keep use_liger_loss generate_during_eval wandb_log_unique_prompts`)

func (s pythonScript) readKeys(r *Recipe, _ []string) error {
	r.defaulted = map[string]bool{}
	var aliases []script.Argument
	for _, a := range s.Arguments {
		isAlias := r.trainer.Current(a.Name) != a.Name && a.Name != "max_seq_length"
		switch {
		case slices.Contains(appliedArguments, a.Name), s.Objective == "dpo" && slices.Contains([]string{"tools", "max_prompt_length", "max_completion_length"}, a.Name):
		case !a.Given && (isAlias || !r.knows(a.Name)):
		case a.Name == "average_tokens_across_devices" && s.GPUs == 1:
		case isAlias:
			aliases = append(aliases, a)
		default:
			r.put(a.Name, parseInline(string(a.Value)))
			r.defaulted[r.trainer.Current(a.Name)] = !a.Given
		}
	}
	for _, a := range aliases { // they win over the default of the current name
		r.put(a.Name, parseInline(string(a.Value)))
		r.defaulted[r.trainer.Current(a.Name)] = false
	}
	if s.Objective == "grpo" { // what the releases before these keys did
		for _, older := range [][2]string{{"loss_type", "grpo"}, {"use_bias_correction_kl", "false"}} {
			if !r.has(older[0]) {
				r.putDefault(older[0], older[1])
			}
		}
	}
	r.putDefault("model_revision", cmp.Or(s.Model.Revision, trainerkeys.Null))
	return nil
}

// putDefault records a value that the script has not set.
func (r *Recipe) putDefault(name string, v any) {
	r.put(name, &value{text: fmt.Sprint(v)})
	r.defaulted[name] = true
}

func (s pythonScript) objective(*Recipe) trainerkeys.Scope { return trainerkeys.Scope(s.Objective) }

func (s pythonScript) modelName(r *Recipe) (base, adapter string) {
	if s.Model.LoRA != nil {
		adapter = relativePath(s.Model.LoRA.Continued)
	}
	return cmp.Or(s.unquantizedModel(), r.hubRevision(relativePath(s.Model.Name))), adapter
}

// unquantizedModel returns the original of a 4-bit copy that the script has loaded, or "".
func (s pythonScript) unquantizedModel() string {
	name := relativePath(s.Model.Name)
	if hfcache.IsHubName(name) {
		name, _, _ = strings.Cut(name, "@")
	}
	return peft.UnquantizedName(name)
}

// relativePath shortens a path in the working directory, so that it is uploaded to a cluster.
func relativePath(path string) string {
	dir, _ := os.Getwd() // without it, the path stays
	if resolved, err := filepath.EvalSymlinks(dir); err == nil {
		dir = resolved
	}
	if rest, err := filepath.Rel(dir, path); err == nil && filepath.IsAbs(path) && filepath.IsLocal(rest) {
		return "./" + rest
	}
	return path
}

func (s pythonScript) translate(ctx context.Context, r *Recipe) {
	r.differs("", "the script ran up to train() at %s; its later code, such as a second stage or an upload, did not run", s.Place)
	s.carryTokenizer(r)
	s.carryRows(ctx, r)
	s.carryParts(r)
	s.carryVisionRate(r)
	const key = "router_aux_loss_coef"
	if r.model.Config.Experts.Count == 0 {
		r.replaced[key] = true
	} else if r.trainer.Name == trainerkeys.TRL.Name && r.has(key) && !r.isSet(key) {
		r.differs(key, "there is no load-balancing loss, whereas TRL adds one with the coefficient of the model's config.json")
	}
	b := batch{perDevice: r.positive(perDeviceKey), accumulation: r.positive(accumulationKey), gpus: s.GPUs, source: "the script"}
	if n := s.Rows.PerBatch; n > 0 && n != b.perDevice {
		r.differs(perDeviceKey, "the trainer's micro-batch has %s, so the run takes that instead", text.Count(n, "row"))
		b.perDevice = n
	}
	if r.command.script.Processes > 0 {
		_, b.source = r.gpus()
	} else if s.GPUs == 1 {
		b.source = "a command without a launcher"
	}
	if r.is(trainerkeys.GRPO) {
		s.carryRewards(r)
		s.checkStops(r)
		trl{}.carryGRPOArguments(r)
		if strings.HasPrefix(r.trainer.Version, "0.14.") { // its batch counts prompts
			b.perDevice *= r.positive("num_generations")
		}
	}
	r.carryPrecision(!r.flag("bf16") && s.Model.DType == "float32" && s.Model.Bits == 0, r.flag("fp16"), "bf16")
	if s.Patience > 0 {
		r.set("train.patience", s.Patience, "from EarlyStoppingCallback")
	}
	e := r.readEvaluation()
	if trainerkeys.Equal(e.strategy, "no") {
		e.strategy = "no"
	}
	r.carryTraining(b, e)
}

// carryTokenizer carries the script's new tokens and chat template, and rejects a model with another vocabulary.
func (s pythonScript) carryTokenizer(r *Recipe) {
	tok, size := r.model.Tokenizer, int32(r.model.Tokenizer.VocabSize())
	all := map[int32]string{}
	maps.Copy(all, s.Tokenizer.Sample)
	maps.Copy(all, s.Tokenizer.Added)
	var added []string
	for _, id := range slices.Sorted(maps.Keys(all)) {
		if _, isAdded := s.Tokenizer.Added[id]; isAdded && id == size+int32(len(added)) {
			added = append(added, all[id])
		} else if id >= size || string(tok.TokenBytes(id)) != all[id] {
			key, fix := "--model", "name a model with the same vocabulary"
			if r.options.Model == "" {
				key, fix = "tokenizer", "load the model's own, and with Unsloth's get_chat_template pass map_eos_token=False"
			}
			r.fail(key, "the script's tokenizer has %.40q as token %d, and that of %s does not; %s", all[id], id, r.model.Name, fix)
			return
		}
	}
	r.carryNewTokens("add_tokens", s.withoutUnusedPad(r, added))
	s.carryEndToken(r)
	if rows := s.Model.Resized; rows > 0 && rows < r.model.Config.Vocab {
		r.differs("resize_token_embeddings", "the model keeps its %d rows, of which the script removes %d unused ones",
			r.model.Config.Vocab, r.model.Config.Vocab-rows)
	}
	own, err := chat.Load(tok.Dir())
	if source := s.Tokenizer.Template; source != "" && r.options.ChatTemplate == "" && (err != nil || own.Source() != source) {
		r.set("data.chat_template", r.writeFile("template.jinja", source), "the script's template; the export gets it")
	}
}

// carryEndToken makes the script's own end token a stop token, as the trainer does for the model that it saves.
func (s pythonScript) carryEndToken(r *Recipe) {
	if end := s.Tokenizer.End; end.Text != "" && !r.is(trainerkeys.GRPO) && !r.model.Tokenizer.IsStop(end.ID) {
		r.set("data.stop_tokens", []string{end.Text}, "the end token of the script's tokenizer")
	}
}

// withoutUnusedPad drops the pad token that Unsloth adds, unless a row has it or a later token's id depends on it.
func (s pythonScript) withoutUnusedPad(r *Recipe, added []string) []string {
	id := s.Tokenizer.UnslothPad
	if id == 0 || !slices.Contains(added, s.Tokenizer.Added[id]) {
		return added
	}
	isUsed, err := r.result.HasToken(id)
	if err != nil {
		r.fail("train_dataset", "%v", err)
	}
	if len(added) == 1 && !isUsed {
		return nil
	}
	r.differs("", "Unsloth's pad token %q is among the new tokens, because the rows' ids depend on it", s.Tokenizer.Added[id])
	return added
}

// checkStops refuses a token at which the trainer ends a completion, and the run does not.
func (s pythonScript) checkStops(r *Recipe) {
	ending := ""
	if t, err := r.chatTemplate(); err == nil && len(r.datasets) > 0 && r.datasets[0].rows.columns["prompt"].lists > 0 {
		ending, _ = t.ReplyEnding() // without it, only the model's tokens end a completion
	}
	for _, stop := range s.Stops {
		if !r.model.Tokenizer.IsStop(stop.ID) && !strings.HasPrefix(ending, stop.Text) {
			const format = "the trainer ends a completion at %.40q, and the run does not; " +
				"add %d to eos_token_id in the model's generation_config.json"
			r.refuseFinding(script.Finding{Key: "eos_token", Text: fmt.Sprintf(format, stop.Text, stop.ID), Place: stop.Place})
		}
	}
}

// carryRows names the files that the script's rows become.
func (s pythonScript) carryRows(ctx context.Context, r *Recipe) {
	dir := r.options.Stem + "-rows"
	r.job.RowsFrom, r.job.RowsDir = r.result.Rows, dir
	if s.Rows.Train == 0 {
		r.fail("train_dataset", "it has no row with a trained token")
		return
	}
	r.datasets = []*dataset{{key: "train_dataset", path: script.TrainFile, rows: rowFacts{count: s.Rows.Train}}}
	if s.Rows.Validation > 0 {
		r.heldOut = []*dataset{{key: "eval_dataset", path: script.ValidationFile}}
	}
	for _, d := range r.allDatasets() {
		name := d.path
		if r.is(trainerkeys.GRPO) {
			d.path = filepath.Join(r.result.Rows, name)
			if err := r.survey(ctx, d); err != nil {
				r.fail(d.key, "%v", err)
			}
			d.findImages(cmp.Or(d.filled("images"), d.filled("image")))
			d.rows.images = d.rows.images || s.Rows.Images.MaxPixels > 0 // the messages name their own
			if d.rows.columns["prompt"].lists > 0 {
				r.noteUnreadColumns(d, "chat_template_kwargs")
			}
		} else if s.Rows.Images.MaxPixels > 0 {
			d.rows.images, d.layout.imageColumn = true, "images"
		}
		d.path = filepath.Join(dir, name)
		if d.rows.images {
			d.layout.imageRoot = filepath.Join(dir, script.ImageFolder)
		}
	}
	r.carryDatasets()
	s.carryImageLimits(r)
	limit := lengthLimit{key: "max_length", longest: s.Rows.Longest, cuts: "trains them whole"}
	switch {
	case r.is(trainerkeys.GRPO):
		r.set("data.template.chat", false, "text gets no chat template, as in TRL")
		s.carryPrefill(r)
		trl{}.carryLength(r)
	case s.Rows.Pack > 0:
		r.differs("packing", "rows are packed in another way, so a step has somewhat other rows")
		limit.packs, limit.tokens = true, max(s.Rows.Pack, s.Rows.Longest)
		if length := r.whole("max_length"); s.packs() && length > limit.tokens {
			limit.tokens = length
		}
		if most := r.model.Config.MaxPositions; s.Rows.Pack > most {
			r.differs("packing", "a sequence has at most the model's %d positions, whereas the script's packs have %d tokens", most, s.Rows.Pack)
		}
		fallthrough
	default:
		r.carryLimit(limit)
	}
}

// carryPrefill follows the trainer's tokens for prompts that end with an assistant message.
func (s pythonScript) carryPrefill(r *Recipe) {
	switch {
	case !r.rows().prefill || s.Generation.Failure != "":
	case s.Generation.Continues:
		r.set("data.assistant_prefill", "continue", "a prompt's last message is continued, as in the script's trainer")
	default:
		r.set("data.assistant_prefill", "close", "a prompt's last message is closed, as in the script's trainer")
	}
}

// packs reports whether TRL has packed the rows, into sequences of max_length.
func (s pythonScript) packs() bool {
	return slices.ContainsFunc(s.Arguments, func(a script.Argument) bool { return a.Name == "packing" && string(a.Value) == "true" })
}

// carryImageLimits takes those of the script's image processor, and refuses another normalization than the model's.
func (s pythonScript) carryImageLimits(r *Recipe) {
	p, tokenPixels, ok := r.imageProcessor()
	if limits := s.Rows.Images; ok && limits.MaxPixels > 0 {
		for _, s := range limits.Statistics {
			want := map[string][3]float64{"image_mean": p.Mean, "image_std": p.Std}[s.Name]
			if !slices.EqualFunc(s.Values[:], want[:], func(a, b float64) bool { return math.Abs(a-b) < 1e-6 }) {
				const format = "its %s is %v, and a run has the model's %v; keep that"
				r.refuseFinding(script.Finding{Key: "image_processor", Text: fmt.Sprintf(format, s.Name, s.Values, want), Place: s.Place})
			}
		}
		const origin = "as in the script's image processor"
		r.set("data.images.max_tokens", max(limits.MaxPixels/tokenPixels, 1), origin)
		if limits.MinPixels != p.MinPixels {
			r.set("data.images.min_tokens", max(limits.MinPixels/tokenPixels, 1), origin)
		}
	} else {
		r.carryPixels("", "")
	}
}

func (s pythonScript) carryRewards(r *Recipe) {
	const key = "reward_funcs"
	r.carryRewardWeights()
	if r.options.NamesRewards {
		r.differs(key, "the rewards that init was given take their place")
		return
	}
	if redact.HasCredential(s.RewardSource) {
		found := script.Literal{Name: "a reward"}
		if i := slices.IndexFunc(s.RewardStrings, func(l script.Literal) bool { return redact.HasCredential(l.Text) }); i >= 0 {
			found = s.RewardStrings[i]
		}
		const format = "%s holds a credential, which init does not write; read it from the environment instead"
		r.addProblem(problem{key: key, text: text.Safef(format, found.Name), place: found.Place, fatal: true})
	}
	file := r.writeFile(rewardsFile, s.RewardSource)
	for _, name := range s.Rewards {
		r.job.Rewards = append(r.job.Rewards, file+":"+name)
	}
	r.job.RewardsOrigin = "the script's " + key
}
