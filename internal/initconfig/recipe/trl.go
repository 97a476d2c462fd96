package recipe

import (
	"cmp"
	"context"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/gofsdp/gofsdp/config/trainerkeys"
	"github.com/gofsdp/gofsdp/internal/data/chat"
	"github.com/gofsdp/gofsdp/internal/storage/hfcache"
)

// trl imports trl sft, trl dpo and trl grpo.
type trl struct{ command trainerkeys.Scope }

// launchKeys are the arguments that trl passes on to Accelerate or torchrun.
var launchKeys = strings.Fields("num_processes num_machines machine_rank main_process_ip main_process_port mixed_precision multi_gpu " +
	"config_file accelerate_config nproc_per_node nnodes node_rank master_addr master_port gpu_ids")

func (trl) readKeys(r *Recipe, args []string) error {
	flags, err := splitFlags(args)
	if err != nil {
		return err
	}
	if i := slices.IndexFunc(flags, func(f flagValue) bool { return f.name == "config" }); i >= 0 {
		if err := r.putFile(flags[i].value.String(), "env"); err != nil {
			return err
		}
		flags = slices.Delete(flags, i, i+1)
	}
	r.putFlags(flags)
	for _, key := range launchKeys {
		if v := r.values[key]; v != nil {
			r.command.launch[key] = v.String()
			r.order = slices.DeleteFunc(r.order, func(name string) bool { return name == key })
		}
	}
	if name := r.command.launch["accelerate_config"]; hfcache.Exists(name) {
		r.command.launch["config_file"] = name
	} else if name != "" {
		r.command.launcher = "accelerate" // TRL's own files have no say in the batch, but in the GPUs
	}
	return nil
}

func (t trl) objective(*Recipe) trainerkeys.Scope { return t.command }

func (trl) modelName(r *Recipe) (base, adapter string) {
	return r.hubRevision(r.text("model_name_or_path")), ""
}

func (t trl) translate(ctx context.Context, r *Recipe) {
	evaluation := r.readEvaluation()
	if trainerkeys.Equal(evaluation.strategy, "no") {
		evaluation.strategy = "no"
	}
	t.carryLength(r)
	if t.carryData(ctx, r, evaluation.strategy != "no") {
		r.carryPixels("", "")
		if r.rows().images && r.job.value("data.loss") == "all" {
			r.differs("", "image tokens are not trained, whereas TRL counts them in its loss")
		}
	}
	t.carryParts(r)
	if key := "router_aux_loss_coef"; r.model.Config.Experts.Count > 0 && !r.isSet(key) {
		r.differs(key, "there is no load-balancing loss, whereas TRL adds one with the coefficient of the model's config.json")
	}
	if r.is(trainerkeys.GRPO) {
		t.carryGRPOArguments(r)
		t.carryRewards(r)
	}
	dtype := t.readDType(r)
	r.carryPrecision(r.isSet("bf16") && !r.flag("bf16") && dtype == "float32", r.flag("fp16"), "bf16")
	r.carryTraining(r.readBatch(), evaluation)
}

// readDType returns the type of the weights, and refuses the arguments of from_pretrained that would change the model.
func (trl) readDType(r *Recipe) string {
	const key = "model_init_kwargs"
	arguments := r.mapping(key)
	if arguments == nil {
		return r.text("dtype")
	}
	for _, name := range arguments.names {
		if !slices.Contains([]string{"dtype", "torch_dtype", "attn_implementation", "trust_remote_code", "use_cache"}, name) {
			r.refuse(key, "%.40q is not supported; the model is loaded as its config.json describes it", name)
		}
	}
	return cmp.Or(arguments.fieldText("dtype"), arguments.fieldText("torch_dtype"), r.text("dtype"))
}

func (trl) carryLength(r *Recipe) {
	if r.is(trainerkeys.GRPO) {
		r.carryLimit(lengthLimit{key: "max_prompt_length", tokens: r.whole("max_prompt_length"), cuts: "up to 0.25 cuts their start"})
		return
	}
	limit := lengthLimit{key: "max_length", tokens: r.whole("max_length"), cuts: "always cuts their end"}
	if limit.packs = r.is(trainerkeys.SFT) && r.flag("packing"); limit.packs {
		r.differs("packing", "rows are packed in another way, so a step has somewhat other rows")
	}
	r.carryLimit(limit)
}

var mixtureFields = strings.Fields("path name data_dir data_files split fraction")

func (trl) findMixture(r *Recipe) (sets []*dataset) {
	const key = "datasets"
	for _, entry := range r.get(key).items {
		if entry.fieldText("fraction") != "" {
			r.refuse(key, "fraction is not supported; give each of data.sources a limit in rows")
		}
		for _, name := range entry.names {
			if !slices.Contains(mixtureFields, name) && !entry.field(name).isNull() {
				r.refuse(key, "an entry's %.40q is not supported; name the columns with --prompt-column and --answer-column, "+
					"and give each of data.sources a limit in rows", name)
			}
		}
		files := entry.field("data_files")
		if files != nil && files.kind == mappingValue {
			files = files.field(cmp.Or(entry.fieldText("split"), "train"))
		}
		switch path := entry.fieldText("path"); {
		case files.isNull():
			split := cmp.Or(entry.fieldText("split"), "train")
			sets = append(sets, splitDataset(key, path, entry.fieldText("data_dir"), entry.fieldText("name"), split))
		case files.kind == scalarValue:
			files = &value{kind: listValue, items: []*value{files}}
			fallthrough
		default:
			for _, file := range files.strings() {
				if hfcache.IsHubName(path) {
					sets = append(sets, &dataset{key: key, path: hubPath(path, file, "", "")})
				} else if hfcache.Exists(path) {
					sets = append(sets, localDataset(key, filepath.Join(path, file)))
				} else { // path names a format
					sets = append(sets, localDataset(key, filepath.Join(entry.fieldText("data_dir"), file)))
				}
			}
		}
	}
	return sets
}

// carryData reports whether the rows could be read.
func (t trl) carryData(ctx context.Context, r *Recipe, evaluates bool) bool {
	const key = "dataset_name"
	training, heldOut := t.findMixture(r), []*dataset(nil)
	if name := r.text(key); training == nil && name != "" {
		training = []*dataset{splitDataset(key, name, "", r.text("dataset_config"), r.text("dataset_train_split"))}
		if evaluates {
			heldOut = []*dataset{splitDataset("dataset_test_split", name, "", r.text("dataset_config"), r.text("dataset_test_split"))}
		}
	}
	if !r.useDatasets(ctx, key, training, heldOut) {
		return false
	}
	if r.isSet("datasets") {
		r.carryHoldout("test_split_size")
	}
	for _, d := range r.allDatasets() {
		if r.is(trainerkeys.SFT) && !r.namesColumns() {
			t.chooseLayout(r, d)
		}
		d.findImages(cmp.Or(d.filled("images"), d.filled("image")), ".")
		isChat := d.rows.columns["messages"].lists+d.rows.columns["conversations"].lists+d.rows.columns["prompt"].lists+
			d.rows.columns["chosen"].lists > 0
		if isChat {
			r.noteUnreadColumns(d, "tools", "chat_template_kwargs")
			r.noteReplyTokens()
			t.noteShapes(r, d)
		} else if r.is(trainerkeys.DPO) && !r.namesColumns() && !d.rows.has("prompt") && len(d.rows.columns) > 2 {
			r.differs(d.key, "%s has no column prompt, so TRL reads only chosen and rejected, whereas a question in another column is used here", d.path)
		}
	}
	r.set("data.template.chat", false, "text gets no chat template, as in TRL")
	if r.namesColumns() && r.job.value("data.template.chat") == "false" {
		r.differs("", "TRL does not read the named columns; they are trained as plain text, unless you add --set data.template.chat=true")
	}
	r.renderWhole()
	r.carryDatasets()
	if r.is(trainerkeys.SFT) && r.isSet("chat_template_path") && r.options.ChatTemplate == "" {
		r.carry("data.chat_template", r.text("chat_template_path"), "chat_template_path")
	}
	if r.is(trainerkeys.SFT) && r.flag("assistant_only_loss") && r.rows().turns {
		t.carryTrainingTemplate(r)
	}
	return true
}

// keepsAllReasoning removes the conditions under which Qwen's templates print a reply's think block.
var keepsAllReasoning = strings.NewReplacer(
	"loop.index0 > ns.last_query_index", "true", "loop.last or (not loop.last and reasoning_content)", "true")

// carryTrainingTemplate follows TRL's get_training_chat_template, with which every reply is printed like the last.
func (trl) carryTrainingTemplate(r *Recipe) {
	own, err := chat.Load(r.model.Tokenizer.Dir())
	if err != nil || r.options.ChatTemplate != "" || r.job.value("data.chat_template") != "" || strings.Contains(own.Source(), "endgeneration") {
		return
	}
	if source := keepsAllReasoning.Replace(own.Source()); source != own.Source() {
		r.set("data.chat_template", r.writeFile("template.jinja", source), "with assistant_only_loss, TRL keeps the think block of every reply")
		r.differs("assistant_only_loss", "the export's template keeps the reasoning of earlier replies in a prompt, as in training; TRL's export removes it")
	}
}

// noteReplyTokens names the tokens of a reply that the trainer trains, and the run does not.
func (r *Recipe) noteReplyTokens() {
	r.noteLineBreak()
	if r.modelThinks() && !r.is(trainerkeys.GRPO) && r.job.value("data.loss") != "all" {
		r.differs("", "any think tags that end the model's generation prompt are not trained, whereas %s may train them", r.trainer.Name)
	}
}

func (trl) chooseLayout(r *Recipe, d *dataset) {
	loss, key := "all", "assistant_only_loss"
	switch field := r.text("dataset_text_field"); {
	case d.rows.has("prompt") && d.rows.has("completion"):
		d.layout.rows, key = "prompt_completion", "completion_only_loss"
		if !r.isSet(key) || r.flag(key) {
			loss = "completion"
		}
	case d.rows.has("messages") || d.rows.has("conversations"):
		d.layout.rows = "sharegpt"
		if d.rows.has("messages") {
			d.layout.rows = "messages"
		}
		if r.flag(key) {
			loss = "completion"
		}
	case d.rows.has(field):
		d.layout = layout{rows: "text", textKey: field}
		r.carry("data.whole_rows", !r.job.limit.packs || r.text("packing_strategy") != "wrapped", "packing")
		return
	default:
		r.fail(d.key, "%s has neither messages, nor prompt and completion, nor the column %.40q; "+
			"name its columns with --prompt-column and --answer-column", d.path, field)
		return
	}
	r.carry("data.loss", loss, key)
}

func (trl) carryParts(r *Recipe) {
	const targetsKey = "lora_target_modules"
	vision := visionParts{encoder: true, merger: true, decoder: true, key: "use_peft", mergerKey: "use_peft"}
	if r.flag("use_peft") {
		a := adapters{
			rankKey: "lora_r", alphaKey: "lora_alpha", targetsKey: targetsKey, dropoutKey: "lora_dropout",
			alpha: r.number("lora_alpha"), rankStabilized: r.flag("use_rslora"), targets: allOr(r.list(targetsKey), "all-linear"),
		}
		if !r.isSet(targetsKey) {
			a.targets = []string{"q_proj", "v_proj"} // PEFT's default
		}
		if r.is(trainerkeys.GRPO) && r.flag("disable_dropout") {
			a.dropoutKey = ""
		}
		r.carryAdapters(a)
		r.addParts("train.unfreeze", "lora_modules_to_save", r.list("lora_modules_to_save")...)
		vision.encoder, vision.merger, vision.adapts = true, true, hasNameIn(a.targets)
	} else {
		r.carryFullTraining("use_peft")
	}
	switch {
	case r.flag("load_in_4bit"):
		r.carryQuantization(4, "load_in_4bit")
	case r.flag("load_in_8bit"):
		r.carryQuantization(8, "load_in_8bit")
	default:
		r.carryQuantization(0, "load_in_4bit")
	}
	r.carryVision(vision)
}

// splitSupervisedTerm carries "sft" in DPO's list of losses, and leaves the other loss as the recipe's only one.
func (r *Recipe) splitSupervisedTerm() {
	const key, weightsKey = "loss_type", "loss_weights"
	losses, weights := r.values[key].strings(), []string{"1", "1"}
	if !r.values[weightsKey].isNull() {
		weights = r.values[weightsKey].strings()
	}
	i := slices.Index(losses, "sft")
	if i < 0 || len(losses) != 2 || len(weights) != 2 {
		return
	}
	supervised, err := strconv.ParseFloat(weights[i], 64)
	preference, _ := strconv.ParseFloat(weights[1-i], 64)
	if err != nil || !(preference > 0) {
		return
	}
	r.carry("train.dpo.sft_weight", supervised/preference, key, weightsKey)
	r.differs(key, "the supervised term is the mean over a step's tokens, not over each micro-batch's")
	if preference != 1 {
		r.differs(weightsKey, "the loss is divided by the weight of %s, %g, so its gradient is clipped at another size", losses[1-i], preference)
	}
	r.values[key] = &value{text: losses[1-i]}
	r.order = slices.DeleteFunc(r.order, func(name string) bool { return name == weightsKey })
}

func (trl) carryGRPOArguments(r *Recipe) {
	const key = "chat_template_kwargs"
	arguments := r.mapping(key)
	for i := 0; arguments != nil && i < len(arguments.names); i++ {
		if arguments.names[i] == "enable_thinking" {
			r.carry(thinkingKey, plainScalar(arguments.items[i].String()), key)
		} else {
			r.refuse(key, "%.40q is not supported; only enable_thinking is", arguments.names[i])
		}
	}
	if r.job.number("train.grpo.beta") > 0 && !r.flag("use_bias_correction_kl") {
		r.carry(klEstimatorKey, "k3", "use_bias_correction_kl")
	}
}
