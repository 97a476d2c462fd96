package main

import (
	"encoding/csv"
	"fmt"
	"maps"
	"math"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/google/go-cmp/cmp"
	"github.com/tidwall/gjson"

	"github.com/gofsdp/gofsdp/internal/checkpoint"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/storage/hfcache"
)

// The bounds on the relative difference between two consumers' losses.
const (
	exactBound     = 1e-4 // they compute the same weights in f32
	quantizedBound = 0.02 // one has rounded its weights to bf16, computes in bf16, or holds the base in int8
)

// consumer is what one user of a run's weights makes of the held-out rows. A result that it lacks is NaN or nil.
type consumer struct {
	name    string
	rounded bool // see quantizedBound

	loss, changedLoss float64                // in bits per byte; the second with the job's changed input
	reward            float64                // the mean over greedy replies
	replies           map[string]greedyReply // by the number of the row
}

type greedyReply struct {
	prompt, text string
	logprob      float64
	stopped      bool // generate reported a stop token
}

func newConsumer(name string) consumer {
	return consumer{name: name, loss: math.NaN(), changedLoss: math.NaN(), reward: math.NaN(), replies: map[string]greedyReply{}}
}

// visionTokens stand for an image or a video. Samples have no pad token, but a video's timestamps.
var visionTokens = regexp.MustCompile(`<\|(image_pad|video_pad|vision_start|vision_end)\|>|<[\d.]+ seconds>`)

var rowNumber = regexp.MustCompile(`\d+ `)

func (c consumer) addReply(prompt, text string, logprob float64, stopped bool) {
	prompt = visionTokens.ReplaceAllString(prompt, "")
	text = strings.TrimRight(text, "\uFFFD") // a limit can cut a character
	c.replies[rowNumber.FindString(prompt)] = greedyReply{prompt, text, logprob, stopped}
}

// export returns the directory of the run's first export.
func (r *tinyJob) export() string {
	if r.lora() {
		return "adapter"
	}
	return "model"
}

// roundsExport reports whether the first export has its weights in bf16.
func (r *tinyJob) roundsExport() bool { return r.is("train.export", "bf16") && !r.lora() }

// compareConsumers compares the run and its exports with an f32 export of the checkpoint that has the run's exported step.
// It returns the results of that export.
func (r *tinyJob) compareConsumers() consumer {
	saved := "runs/job"
	if steps, _ := r.record.Figures.Steps.Get(); int(steps) == r.record.ExportedStep {
		saved += fmt.Sprintf("/checkpoint_%06d", steps)
	}
	r.mustRun("checkpoint", "export", saved, "runs/job/exported", "--precision", "f32") // outside its run, an export has no prompts
	r.writeScoredRows()
	r.mustRun("eval", "runs/job", "--held-out", "--limit", "1") // it must recognize the run's split
	want := r.useModel("checkpoint export", "runs/job/exported")
	if r.grpo() {
		want.reward = gjson.Get(r.mustRun("eval", "runs/job/exported", "prompts.jsonl", "--json", r.rewardFlag()), "reward.mean").Float()
	}
	all := []consumer{
		want,
		r.ownEvaluation(),
		r.useModel("the "+r.export(), "runs/job/"+r.export()).round(r.roundsExport()),
	}
	if r.lora() && !r.has("train.lora.merge") {
		all = append(all, r.useModel("the merge", "runs/job/model").round(r.is("train.export", "bf16")))
	}
	for _, got := range all {
		r.compare(got, want)
	}
	return want
}

// compareExportedFiles expects checkpoint export to repeat the card and the other small files of each of a run's exports.
func (r *tinyJob) compareExportedFiles(name string) {
	cfg, run := r.loadRun(name)
	dir := "runs/" + name
	exists := func(export string) bool { return hfcache.Exists(r.dir + "/" + dir + "/" + export) }
	var sources []string
	if saved := checkpoint.Name(run.ExportedStep); exists(saved) {
		sources = append(sources, saved)
	}
	if exists("adapter") && !r.hasZeroAdapters(name) {
		sources = append(sources, "adapter")
	}
	for _, source := range sources {
		for export, flag := range map[string]string{"model": "--precision=" + cfg.Train.Export, "adapter": "--adapter"} {
			if !exists(export) {
				continue
			}
			again := name + "-" + export + "-of-" + source
			r.mustRun("checkpoint", "export", dir+"/"+source, again, flag)
			if diff := cmp.Diff(r.smallFiles(dir+"/"+export), r.smallFiles(again)); diff != "" {
				r.t.Errorf("%s differs (-run +checkpoint export):\n%s", again, diff)
			}
		}
	}
}

// hasZeroAdapters reports whether all groups of a run tied. The encoder's adapters then count as absent.
func (r *tinyJob) hasZeroAdapters(run string) bool {
	_, norms := progressOf(r.t, r.dir+"/runs/"+run)
	return r.lora() && slices.Max(norms) == 0
}

// smallFiles returns the files of an export other than its weights, by name.
func (r *tinyJob) smallFiles(dir string) map[string]string {
	entries, err := os.ReadDir(r.dir + "/" + dir)
	mustSucceed(r.t, err)
	files := map[string]string{}
	for _, e := range entries {
		if !strings.HasSuffix(e.Name(), ".safetensors") {
			files[e.Name()] = r.read(dir + "/" + e.Name())
		}
	}
	return files
}

func (r *tinyJob) compareTwoRanks(want consumer) {
	r.compare(r.useModel("two ranks", "runs/job/"+r.export(), "--ranks", "2").round(r.roundsExport()), want)
}

func (c consumer) round(rounded bool) consumer {
	c.rounded = c.rounded || rounded
	return c
}

func (r *tinyJob) compare(got, want consumer) {
	r.t.Logf("%+v", got)
	bound := exactBound
	if got.rounded {
		bound = quantizedBound
		if r.experts() { // rounding can send a token to another expert
			bound *= 2
		}
	}
	if !math.IsNaN(got.loss) {
		r.expectClose(got.name+": the loss", got.loss, want.loss, bound)
	}
	if !math.IsNaN(got.changedLoss) {
		r.expectClose(got.name+": the loss with the changed input", got.changedLoss, want.changedLoss, bound)
		if got.changedLoss == got.loss {
			r.t.Errorf("%s: another %s leaves the loss at %v", got.name, r.jobChoice["changed input"], got.loss)
		}
	}
	if got.rounded { // that can change a greedy reply
		return
	}
	if !math.IsNaN(got.reward) {
		r.expectClose(got.name+": the reward", got.reward, want.reward, exactBound)
	}
	if len(got.replies) == 0 && !r.has("data.loss") { // with which a run has no samples
		r.t.Errorf("%s has no replies", got.name)
	}
	for row, reply := range got.replies {
		r.compareReply(got.name, reply, want.replies[row])
	}
}

// compareReply compares a run's sample, or a reply from generate, with one from generate.
func (r *tinyJob) compareReply(name string, got, want greedyReply) {
	equal := got.prompt == want.prompt && got.text == want.text
	switch {
	case !math.IsNaN(got.logprob):
		r.expectClose(name+": a reply's log-probability", got.logprob, want.logprob, 10*exactBound)
	case r.is("kind", "episode"): // a sample has the first prompt and all that follows, and generate the last call
		all := strings.TrimSuffix(got.text, "<|im_end|>") // which stays if an earlier call was cut off
		equal = want.prompt != "" && strings.HasSuffix(strings.TrimSpace(all), strings.TrimSpace(want.text))
	case r.is("kind", "tools") && want.stopped: // a sample has all turns, and generate the last
		equal = got.prompt == want.prompt && strings.HasSuffix(got.text, want.text)
	case !want.stopped: // a sample may be longer
		equal = got.prompt == want.prompt && strings.HasPrefix(got.text, want.text)
	}
	if !equal {
		r.t.Errorf("%s: the reply is %q, want %q; the prompts are %q and %q", name, got.text, want.text, got.prompt, want.prompt)
	}
}

// ownEvaluation is the run's last evaluation of its exported step.
func (r *tinyJob) ownEvaluation() consumer {
	c := newConsumer("the run").round(r.computesRounded())
	if r.grpo() {
		c.reward = r.record.GRPO.After.Metrics["reward"]
	} else {
		c.loss, _ = r.record.Figures.BitsPerByte.Get()
	}
	if swapped := r.record.Figures.SwappedImages; swapped != nil && swapped.Swapped == swapped.Own {
		r.t.Errorf("the run: other images leave the loss at %v", swapped.Own)
	}
	c.addSamples(r.record, func(s record.HeldOutSample) string { return s.Tuned.Text })
	return c
}

func (c consumer) addSamples(run *record.Run, reply func(record.HeldOutSample) string) {
	for _, s := range run.HeldOutSamples {
		c.addReply(s.Prompt, reply(s), math.NaN(), false)
	}
}

// changedKeys are the settings with which changed.jsonl is read.
func (r *tinyJob) changedKeys() map[string]string {
	if !r.is("changed input", "system") {
		return nil
	}
	keys := map[string]string{"data.system": "Say more."}
	if r.stored() && r.cfg.Data.LongRows == "error" { // a derived length has no room for the system prompt
		keys["data.long_rows"] = "truncate"
	}
	return keys
}

// useModel runs eval and generate. They follow the run's settings by themselves.
func (r *tinyJob) useModel(name, dir string, flags ...string) consumer {
	c := newConsumer(name)
	run := func(args ...string) string {
		return r.mustRun(slices.Concat(args, flags, []string{"--threads", "1"})...)
	}
	loss := func(file string, keys map[string]string) float64 {
		// Files other than the run's own would not be cut at its length.
		args := []string{"eval", dir, file, "--json", "--sequence-length", fmt.Sprint(r.cfg.Data.SequenceLength)}
		return gjson.Get(run(append(args, setFlags(keys)...)...), "bits_per_byte").Float()
	}
	c.loss = loss("scored.jsonl", nil)
	c.changedLoss = loss("changed.jsonl", r.changedKeys())
	generate := []string{"generate", dir, "--input", "prompts.jsonl", "--temperature", "0", "--tokens", "16"}
	if r.is("kind", "tools", "episode") {
		generate = append(generate, r.rewardFlag(), "--tokens", r.jobChoice["train.grpo.max_completion_length"])
	}
	for line := range strings.Lines(run(generate...)) {
		row := gjson.Parse(line)
		c.addReply(row.Get("prompt").Str, row.Get("reply").Str, row.Get("logprob").Float(), row.Get("finish_reason").Str == "stop")
	}
	return c
}

// rewardFlag names the reward or the code of a GRPO job.
func (r *tinyJob) rewardFlag() (flag string) {
	for key := range kindKeys[r.jobChoice["kind"]] {
		flag += initFlags[key]
	}
	return flag
}

// secondStage starts new runs from the export, and returns what they measure before their first step.
func (r *tinyJob) secondStage() consumer {
	c := newConsumer("the second stage").round(r.computesRounded() || r.roundsExport())
	keys := map[string]string{
		"model": "runs/job/" + r.export(), "data.path": "[stage.jsonl]", "data.validation": "[scored.jsonl]",
		"data.sequence_length": fmt.Sprint(r.cfg.Data.SequenceLength),
		"train.steps":          "1", "train.batch": "1", "train.eval_first": "true", "train.baseline": "none", "train.lora.merge": "false",
		"run.checkpoint.every": "off", "scaling.threads": "1", "data.allow": "[leaked_rows]",
	}
	maps.Copy(keys, r.selectKeys(secondStageKeys))
	if r.hasZeroAdapters("job") {
		delete(keys, "train.vision.train")
	}
	if r.dpo() {
		keys["train.objective"] = "dpo"
	}
	stage := func(name string, more map[string]string) *record.Run {
		all := maps.Clone(keys)
		maps.Copy(all, more)
		r.mustRun(append([]string{"train", "stage.yaml", "--set=run.name=" + name}, setFlags(all)...)...)
		_, run := r.loadRun(name)
		return run
	}
	r.write("stage.yaml", "{}")
	run := stage("stage", map[string]string{"train.sample.held_out": "3"})
	c.loss = r.firstEvaluation("stage", "eval_bits_per_byte")
	changed := map[string]string{"data.validation": "[changed.jsonl]"}
	maps.Copy(changed, r.changedKeys())
	stage("changed", changed)
	c.changedLoss = r.firstEvaluation("changed", "eval_bits_per_byte")
	if r.grpo() {
		again := r.keys()
		maps.DeleteFunc(again, func(key, _ string) bool {
			return !strings.HasPrefix(key, "train.grpo.") && key != "data.assistant_prefill"
		})
		again["data.path"] = "[rows.jsonl]"
		again["data.validation"] = "[prompts.jsonl]"
		maps.Copy(again, kindKeys[r.jobChoice["kind"]])
		again["train.sample.held_out"] = "3"
		again["train.task.answer_marker"] = r.cfg.Train.Task.AnswerMarker // init may have chosen it
		delete(keys, "train.batch")
		run = stage("rewards", again)
		c.reward = r.firstEvaluation("rewards", "eval_reward")
	}
	c.addSamples(run, func(s record.HeldOutSample) string { return s.Base.Text })
	return c
}

// secondStageKeys are those that a user repeats in a second stage, to train the same parts on the same rows.
// It inherits the prompts and the limits of images and videos.
const secondStageKeys = `data.loss data.long_rows data.min_kept data.bad_rows data.chat_rendering data.images.coordinates
	train.precision train.lora.base train.vision.train`

// firstEvaluation returns a metric of a run's step 0.
func (r *tinyJob) firstEvaluation(run, column string) float64 {
	content, err := os.ReadFile(r.dir + "/runs/" + run + "/progress.csv")
	mustSucceed(r.t, err)
	lines, err := csv.NewReader(strings.NewReader(string(content))).ReadAll()
	mustSucceed(r.t, err)
	i := slices.Index(lines[0], column)
	if i < 0 || lines[1][0] != "0" {
		r.t.Fatalf("step 0 has no %s:\n%s", column, content)
	}
	value, err := strconv.ParseFloat(lines[1][i], 64)
	mustSucceed(r.t, err)
	return value
}
