package main

import (
	"bufio"
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/batch/imagefeed"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/planner/stepsize"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/train"
)

// twinRun is a twin in its user's directory.
type twinRun struct {
	twin
	manualReader
	device string
	base   string        // the directory of the narrow model
	cfg    config.Config // as the run resolved it
	record *record.Run
}

// run takes the twin from init through an interruption to its export and report, and checks their figures.
func (w twin) run(t *testing.T, bases *twinBases, device string) {
	base := bases.get(t, twinBase{shape: manualModels()[w.Model], layers: w.layers()})
	r := &twinRun{twin: w, manualReader: isolatedReader(t, t.TempDir()), device: device, base: base}
	initArgs := r.initArgs()
	trainArgs := slices.Concat([]string{"train", "run.yaml"}, w.layoutFlags(), r.placeFlags("twin", device))
	r.env = append(r.env, `GOFSDP_SIM={"efa":true}`)
	// A short run can end before the signal arrives. It is then repeated with more steps.
	const minSteps, maxSteps = 3, 48
	for steps := minSteps; ; steps *= 2 {
		r.mustRun(append(initArgs, "--set", fmt.Sprint("train.steps=", steps))...)
		if stopped := r.interrupt(trainArgs); stopped > 0 && stopped < steps {
			break
		} else if steps == maxSteps {
			t.Fatal("the run did not stop before its last step")
		}
		mustSucceed(t, os.RemoveAll(r.dir+"/runs/twin"))
	}
	t.Log(r.mustRun(trainArgs...))
	r.checkRecord()
	r.checkExport()
	if device == "cpu" || !w.isGRPO() { // rounding changes GRPO's samples
		r.compareWithOneRank()
	}
}

// initArgs writes the inputs. Its flags repeat the choices that depend on the real sizes.
func (r *twinRun) initArgs() []string {
	args := slices.Concat([]string{"init", "run.yaml", "--force", "--model", r.provideModel(r.base)}, r.writeRows(), setFlags(r.Loss))
	settings := map[string]string{}
	maps.Copy(settings, r.Parts)
	if r.Base == "" && !r.isGRPO() {
		settings["train.export"] = "f32" // bf16 moves the loss of some deep, narrow models by nearly 1%
	}
	if r.Replay {
		args = append(args, "--replay")
	}
	if r.TrainVision {
		args = append(args, "--train-vision")
	}
	if r.Beta > 0 {
		settings["train.grpo.beta"] = fmt.Sprint(r.Beta)
	}
	if r.Base != "" {
		args = append(args, "--lora")
		settings["train.lora.base"] = r.Base
		settings["train.lora.merge"] = fmt.Sprint(r.Merge)
	}
	if r.SizedAtInit {
		settings["scaling.num_workers"] = fmt.Sprint(r.ranks())
		settings["scaling.nodes"] = fmt.Sprint(r.nodes())
	}
	if r.Kind == "chats" || r.Kind == "images" {
		settings[stepsize.Key] = fmt.Sprint(max(r.batch(), 8))
	}
	if r.Kind == "dpo" || !r.isGRPO() && r.MicroBatches > 1 { // a derived batch of short rows would need no accumulation
		settings[stepsize.BatchKey] = fmt.Sprint(r.batch())
	}
	return append(args, setFlags(settings)...)
}

func (r *twinRun) placeFlags(name, device string) []string {
	return setFlags(map[string]string{"run.name": name, "scaling.device": device, "scaling.threads": "1", "run.processes.deadline": "10m"})
}

var (
	trainedStep = regexp.MustCompile(`^step +\d+/\d+ `)
	stoppedStep = regexp.MustCompile(`stopped after step (\d+)`)
)

// interrupt sends SIGTERM after the first step, and returns the step at which the run stopped, or 0.
func (r *twinRun) interrupt(args []string) (step int) {
	command := exec.CommandContext(r.t.Context(), "gofsdp", args...)
	command.Dir = r.dir
	command.Env = r.env
	pipe, err := command.StdoutPipe()
	mustSucceed(r.t, err)
	command.Stderr = command.Stdout
	mustSucceed(r.t, command.Start())
	var output strings.Builder
	signaled := false
	for lines := bufio.NewScanner(pipe); lines.Scan(); {
		fmt.Fprintln(&output, lines.Text())
		if !signaled && trainedStep.Match(lines.Bytes()) {
			command.Process.Signal(syscall.SIGTERM) // fails only if the run has ended
			signaled = true
		}
	}
	r.t.Log(&output)
	err = command.Wait()
	status := command.ProcessState.Sys().(syscall.WaitStatus)
	if err != nil && status.ExitStatus() != exit.Terminated && status.Signal() != syscall.SIGTERM {
		r.t.Fatalf("gofsdp %q: %v", args, err)
	}
	if match := stoppedStep.FindStringSubmatch(output.String()); match != nil {
		step, _ = strconv.Atoi(match[1])
	}
	return step
}

// checkRecord expects a result of everything that the config turns on.
func (r *twinRun) checkRecord() {
	binding := config.Bind(&r.cfg)
	binding.LoadFile(r.dir + "/runs/twin/config.yaml")
	mustSucceed(r.t, binding.Check())
	run, err := record.LoadRun(r.dir + "/runs/twin/run.json")
	mustSucceed(r.t, err)
	r.record = run
	strategy, _ := run.Strategy.Get()
	_, pageErr := os.Stat(r.dir + "/runs/twin/report.html")
	settings := r.cfg.Train
	for what, holds := range map[string]bool{
		"a success":         run.Outcome.State == record.Succeeded,
		"one resume":        len(run.Attempts) == 2 && run.Attempts[1].ResumedStep > 0,
		"its strategy":      r.ranks() == 1 || strategy == r.strategy(),
		"its task's scores": !settings.Task.HeldOut || run.Task != nil && run.Task.Before != nil,
		"its samples":       settings.Sample.HeldOut == 0 || len(run.HeldOutSamples) > 0,
		"its drift":         !settings.Drift || run.Drift != nil || strings.Contains(run.DriftSkipped, "in time"), // on a busy machine
		"its replay":        !r.Replay || run.Data.ReplayExamples > 0,
		"its trained tower": r.TrainVision == (run.Model.VisionParameters > 0),
		"a report":          pageErr == nil && strings.Contains(r.mustRun("report", "runs/twin", "--full"), "held-out"),
	} {
		if !holds {
			r.t.Errorf("the run lacks %s", what)
		}
	}
}

// tolerance bounds the relative rounding error of a loss.
func (r *twinRun) tolerance() float64 {
	if r.device != "cpu" || r.Base == "int8" {
		return 0.02
	}
	return 1e-4
}

func (r *twinRun) expectClose(what string, got, want, tolerance float64) {
	r.t.Helper()
	if !(math.Abs(got-want) <= tolerance*max(math.Abs(want), 1)) {
		r.t.Errorf("%s is %v, want %v", what, got, want)
	}
}

// checkExport evaluates the export on the held-out rows.
func (r *twinRun) checkExport() {
	r.writeHeldOutRows("held-out.jsonl", r.base)
	export := "runs/twin/model"
	if r.Base != "" {
		export = "runs/twin/adapter"
	}
	args := []string{"eval", export, "held-out.jsonl", "--json", "--threads", "1"}
	switch r.Kind {
	case "grpo":
		args = append(args, "--reward", "answer")
	case "episode":
		args = append(args, "--episode", "game.py:play")
	case "tools":
		args = append(args, "--environment", "shop.py:Shop")
	}
	if r.isGRPO() { // rounding can change a greedy reply
		args = append(args, "--device", r.device, "--precision", r.cfg.Train.Precision)
	}
	var got struct {
		BitsPerByte float64 `json:"bits_per_byte"` // unlike the loss, DPO's needs no reference
		Reward      struct{ Mean float64 }
	}
	mustSucceed(r.t, json.Unmarshal([]byte(r.mustRun(args...)), &got))
	if r.isGRPO() {
		r.checkExportedReward(got.Reward.Mean)
		return
	}
	want, _ := r.record.Figures.BitsPerByte.Get()
	r.expectClose("the export's bits per byte", got.BitsPerByte, want, r.tolerance())
}

// checkExportedReward allows a few other replies only where the run makes no claim about its export.
func (r *twinRun) checkExportedReward(got float64) {
	rewards := r.record.GRPO
	switch {
	case r.Base == "int8" && rewards.Exported != nil:
		r.t.Error("the reward on the int8 base is recorded as that of the export")
	case r.Base == "int8":
		r.expectClose("the reward on the original base", got, rewards.After.Metrics["reward"], 0.2)
	case r.Merge: // eval has scored the adapter, and Exported is of the merged model
		r.expectClose("the adapter's reward", got, rewards.After.Metrics["reward"], 1e-6)
	default:
		r.expectClose("the export's reward", got, rewards.Exported.Metrics["reward"], 1e-6)
	}
}

// writeHeldOutRows repeats the run's split of rows.jsonl. The model in dir has the run's tokenizer.
func (r *twinRun) writeHeldOutRows(name, dir string) {
	settings, err := r.cfg.Train.DataSettings(r.cfg.Data)
	mustSucceed(r.t, err)
	src, tok, err := train.Settings{}.OpenTokenizer(dir)
	mustSucceed(r.t, err)
	settings.Path = []string{filepath.Join(r.dir, "rows.jsonl")}
	settings.CacheDir = r.t.TempDir()
	if settings.ChatTemplate != "" {
		settings.ChatTemplate = filepath.Join(r.dir, settings.ChatTemplate)
	}
	settings = imagefeed.Enable(settings, src)
	d, err := train.Work{Data: settings, Train: r.cfg.Train}.OpenData(r.t.Context(), src.Config, tok, nil)
	mustSucceed(r.t, err)
	defer d.Close()
	content, err := os.ReadFile(settings.Path[0])
	mustSucceed(r.t, err)
	lines := slices.Collect(strings.Lines(string(content)))
	var heldOut strings.Builder
	settings.SequenceLength = math.MaxInt32 // the reader would leave out truncated rows
	for q, err := range (data.QuestionReader{}).HeldOut(r.t.Context(), settings, d) {
		mustSucceed(r.t, err)
		line, err := strconv.Atoi(q.Where[strings.LastIndex(q.Where, ":")+1:])
		mustSucceed(r.t, err)
		heldOut.WriteString(lines[line-1])
	}
	r.write(name, heldOut.String())
}

// compareWithOneRank repeats the run on one CPU rank, without the choices of auto or an interruption.
func (r *twinRun) compareWithOneRank() {
	settings := map[string]string(stepsize.ValuesOf(r.cfg))
	if r.isGRPO() {
		clear(settings) // it derives none
	}
	settings["train.precision"] = r.cfg.Train.Precision
	plain := []string{"train", "run.yaml", "--ranks", "1", "--nodes", "1", "--strategy", "no_shard"}
	r.mustRun(slices.Concat(plain, setFlags(settings), r.placeFlags("plain", "cpu"))...)
	losses, norms := progressOf(r.t, r.dir+"/runs/twin")
	wantLosses, wantNorms := progressOf(r.t, r.dir+"/runs/plain")
	if len(losses) != len(wantLosses) || slices.Max(wantNorms) == 0 {
		r.t.Fatalf("the gradient norms are %v, and on one rank %v", norms, wantNorms)
	}
	normTolerance := 10 * r.tolerance()
	// In bf16, this twin has 41 on a CPU and 31 on one GPU. In f32, both have 38.43.
	if r.device != "cpu" && r.name() == "images-lora-pipeline-27B-8" {
		normTolerance = 0.3
	}
	for i := range losses {
		if i > 0 && r.Base == "int8" && r.isGRPO() && !r.sampledAlike(i) {
			continue // after an update, rounding to 8 bits can change a sampled token
		}
		r.expectClose(fmt.Sprint("the loss of step ", i+1), losses[i], wantLosses[i], r.tolerance())
		if i == 0 || r.tolerance() < 0.01 { // after an update, rounding to 16 or 8 bits can move a narrow model's norm by a tenth
			r.expectClose(fmt.Sprint("the gradient norm of step ", i+1), norms[i], wantNorms[i], normTolerance)
		}
	}
}

// sampledAlike reports whether the replies of a step, counted from 0, had the same mean length and reward on one rank.
func (r *twinRun) sampledAlike(step int) bool {
	return !slices.ContainsFunc([]string{"completions/mean_length", "reward"}, func(name string) bool {
		return math.Abs(progressColumn(r.t, r.dir+"/runs/twin", name)[step]-progressColumn(r.t, r.dir+"/runs/plain", name)[step]) > 1e-9
	})
}
