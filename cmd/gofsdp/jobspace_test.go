package main

import (
	"cmp"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"maps"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/checkpoint/hf"
	"github.com/gofsdp/gofsdp/internal/checkpoint/peft"
	"github.com/gofsdp/gofsdp/internal/planner/predict"
	"github.com/gofsdp/gofsdp/internal/preflight/bundle/bundletest"
	"github.com/gofsdp/gofsdp/internal/testutil/hubmodel"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

var drawnJobs = flag.Int("jobs", 0, "number of jobs that TestDrawnJobsStart draws; 0: 1, or 100 where FULL=1")

// drawnJob is a fine-tuning job as a user would describe it.
type drawnJob struct {
	model   string // on the Hub
	start   string // hub, local or adapter
	weights string // all, lora, nf4 or int8
	kind    string // chats, images, dpo, grpo or tools
	gpus    int
	// sizedAtInit tells init the number of GPUs. Otherwise only plan and deploy run get it.
	sizedAtInit bool
	replay      bool
	kl          bool // GRPO has the KL term
	trainVision bool
	loss        map[string]string // the keys that choose another loss, or other sampling
	parts       map[string]string // train.freeze and train.unfreeze, by key
	rows        int
	writer      rowWriter
}

// drawJob draws from jobTable what a user of Qwen3.5 would give init. The sizes are its own.
func drawJob(seed uint64, n int) drawnJob {
	random := rand.New(rand.NewPCG(seed, uint64(n)))
	choice := drawRealSizeChoice(random)
	models := strings.Fields(qwen35Models)
	logUniform := func(low, high float64) int { return int(low * math.Pow(high/low, random.Float64())) }
	j := drawnJob{
		model:       models[random.IntN(len(models))],
		start:       choice["start"],
		weights:     "all",
		kind:        choice["kind"],
		gpus:        []int{1, 4, 8, 16}[random.IntN(4)],
		sizedAtInit: random.IntN(2) == 0,
		replay:      choice.has("data.replay"),
		kl:          choice.has("train.grpo.beta"),
		trainVision: choice.has("train.vision.train"),
		loss:        choice.selectKeys(lossKeys),
		parts:       choice.selectKeys("train.freeze train.unfreeze"),
		// The stand-ins' tokenizer makes about four tokens of a word.
		writer: rowWriter{random, logUniform(8, 600), 0.2 + 0.8*random.Float64()},
	}
	if choice.lora() {
		j.weights = cmp.Or(choice["train.lora.base"], "lora")
	}
	if choice.images() {
		j.kind = "images"
	}
	const maxWords = 150_000 // keeps the test quick
	j.rows = min(logUniform(40, 10_000), maxWords/j.writer.median)
	return j
}

const lossKeys = `train.dpo.loss_type train.grpo.loss_type train.grpo.top_p train.grpo.max_sampling_rounds
	train.grpo.updates_per_rollout train.grpo.importance_sampling_level train.grpo.advantages train.grpo.num_iterations`

// drawRealSizeChoice returns a job for whose kind jobUser writes rows.
func drawRealSizeChoice(random *rand.Rand) jobChoice {
	for {
		j := jobChoice(jobTable.Draw(random))
		hasRows := j.is("kind", "chats") || j.is("kind", "dpo", "grpo", "tools") && !j.images()
		if hasRows && j.is("family", "qwen3_5") && !j.is("train.unfreeze", "[visual.merger]") {
			return j
		}
	}
}

// selectKeys returns those of the keys, separated by spaces, that have a value, or nil if none has.
func (j jobChoice) selectKeys(keys string) map[string]string {
	selected := j.keys()
	maps.DeleteFunc(selected, func(key, _ string) bool { return !slices.Contains(strings.Fields(keys), key) })
	if len(selected) == 0 {
		return nil
	}
	return selected
}

// drawnAdvantages is advantages.py. It also trains tied groups.
const drawnAdvantages = "def shifted(advantages, **_): return [a + 0.125 for a in advantages]\n"

func (j drawnJob) String() string {
	return fmt.Sprintf("%s from %s, %s, %d rows of %s (median %d words, skew %.1f), on %d GPUs (told to init: %t), replay: %t, KL term: %t, trained tower: %t, parts: %v",
		j.model, j.start, j.weights, j.rows, j.kind, j.writer.median, j.writer.skew,
		j.gpus, j.sizedAtInit, j.replay, j.kl, j.trainVision, j.parts)
}

// TestDrawnJobsStart takes random jobs through init, plan and deploy run. Each must start on pods that fit the
// example's nodes, if necessary after following the advice that it gets, or be told that no setting would help.
// With FULL=1 or -jobs, the twin of each job that starts also runs.
func TestDrawnJobsStart(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	site := newManualSite(t)
	bases := newTwinBases(t)
	seed := testtier.Seed(t)
	count := 1
	mustSucceed(t, os.WriteFile(site.binary, bundletest.Program{}.Bytes(), 0o666)) // without padding, which is slow to compress
	if testtier.IsFull() {
		count = 100
	}
	for n := range cmp.Or(*drawnJobs, count) {
		t.Run(fmt.Sprint(n), func(t *testing.T) {
			t.Parallel()
			job := drawJob(seed, n)
			t.Log(job, job.loss)
			user := jobUser{manualReader: manualReader{site, t, t.TempDir()}, job: job, namespace: fmt.Sprint("job-", n)}
			user.writeInputs()
			if !user.startJob() {
				return
			}
			twin := newTwin(t, job, user.config(), user.plan)
			line, err := json.Marshal(twin)
			mustSucceed(t, err)
			t.Logf("twin: %s", line)
			t.Run("twin", func(t *testing.T) {
				if *drawnJobs == 0 {
					testtier.Full(t) // the gate has TestScaledDownJobsFinish
				}
				twin.run(t, bases, "cpu")
			})
		})
	}
}

// jobUser runs one job, and follows the advice that it gets.
type jobUser struct {
	manualReader
	job       drawnJob
	namespace string
	initFlags []string
	runFlags  []string // of plan and deploy run
	hasConfig bool     // init has succeeded
	plan      string   // the latest output of plan --json
}

// config returns run.yaml with the advice that the user has followed.
func (u *jobUser) config() (cfg config.Config) {
	binding := config.Bind(&cfg)
	binding.LoadFile(filepath.Join(u.dir, "run.yaml"))
	for _, flag := range flagsNamed(u.runFlags, "--set") {
		binding.Set(strings.TrimPrefix(flag, "--set="))
	}
	return cfg
}

func (u *jobUser) writeInputs() {
	const images = 8
	j, w := u.job, u.job.writer
	row := map[string]func() string{
		"chats": w.chat, "images": func() string { return w.chatAboutImage(images) }, "dpo": w.pair, "grpo": w.question, "tools": w.question,
	}[j.kind]
	u.write("advantages.py", drawnAdvantages)
	u.write("rows.jsonl", repeatRows(j.rows, row))
	u.initFlags = []string{"--data", "rows.jsonl", "--model", u.writeModel()}
	switch j.kind {
	case "images":
		for i := range images {
			u.write(fmt.Sprint(i, ".png"), string(hubmodel.PNG(4+w.random.IntN(60), 4+w.random.IntN(60), uint64(i))))
		}
	case "grpo":
		u.initFlags = append(u.initFlags, "--reward", "answer")
	case "tools":
		u.write("shop.py", shopEnvironment)
		u.initFlags = append(u.initFlags, "--environment", "shop.py:Shop")
	}
	if j.replay {
		u.initFlags = append(u.initFlags, "--replay")
	}
	if j.trainVision {
		u.initFlags = append(u.initFlags, "--train-vision")
	}
	u.initFlags = append(u.initFlags, setFlags(j.loss)...)
	u.initFlags = append(u.initFlags, setFlags(j.parts)...)
	if j.kl {
		u.initFlags = append(u.initFlags, "--set", "train.grpo.beta=0.04")
	}
	if j.weights != "all" {
		u.initFlags = append(u.initFlags, "--lora")
	}
	if j.weights == "nf4" || j.weights == "int8" {
		u.initFlags = append(u.initFlags, "--set", "train.lora.base="+j.weights)
	}
	nodes := (j.gpus + 3) / 4
	u.runFlags = []string{"--ranks", fmt.Sprint(j.gpus), "--nodes", fmt.Sprint(nodes)}
	if j.sizedAtInit {
		u.initFlags = append(u.initFlags, "--set", fmt.Sprint("scaling.num_workers=", j.gpus), "--set", fmt.Sprint("scaling.nodes=", nodes))
	}
}

// writeModel provides the model that the job starts from, and returns its name.
func (u *jobUser) writeModel() string {
	base, shape := filepath.Join(u.models, u.job.model), manualModels()[u.job.model]
	switch u.job.start {
	case "hub":
		return u.job.model
	case "local":
		mustSucceed(u.t, os.CopyFS(filepath.Join(u.dir, "base"), os.DirFS(base)))
		return "base"
	}
	const dir, rank = "runs/sft-0001/adapter", 1 // a larger rank would only make the files slow to write
	spec := peft.NewSpec(shape, rank, 2*rank, nil)
	x := peft.Export{
		Spec: spec, Base: peft.Base{Name: u.job.model}, Tensors: peft.Initialize(spec, 1),
		Model: hf.Export{Config: shape, From: base},
	}
	mustSucceed(u.t, os.MkdirAll(filepath.Join(u.dir, dir), 0o777))
	mustSucceed(u.t, x.Stream(func(name string) (io.WriteCloser, error) { return os.Create(filepath.Join(u.dir, dir, name)) }))
	return dir
}

var (
	// blockedJob matches the lines that say why a job would not start or finish, with their lists of remedies.
	blockedJob = regexp.MustCompile(`(?m)^.*(` + unfitJob.String() + `|of GPU memory|with the offloaded state).*(\n +- .*)*$`)
	errorLine  = regexp.MustCompile(`(?ms)^gofsdp: .*`)
	// blamedKey matches the setting with which an error begins.
	blamedKey = regexp.MustCompile(`(?m)^(?:gofsdp: | +)?(?:run\.yaml:[\d:]+ )?((?:train|data|scaling)\.[a-z_.]+)(?::| \()`)
	setAdvice = regexp.MustCompile(`(?:--set [a-z_.]+=[\w.]*\w ?)+`)
	hopeless  = regexp.MustCompile(`no setting makes it fit`)
)

func (u *jobUser) startJob() (started bool) {
	const maxRemedies = 3
	var outputs []string
	for range 1 + maxRemedies {
		obstacle := u.try()
		if obstacle == "" {
			u.t.Logf("job %s starts after %d remedies: %q", u.namespace, len(outputs), outputs)
			return true
		}
		if hopeless.MatchString(obstacle) {
			u.t.Logf("job %s cannot fit: %s", u.namespace, obstacle)
			return false
		}
		outputs = append(outputs, obstacle)
		if !u.followAdvice(obstacle) {
			break
		}
	}
	u.t.Errorf("the job does not start after init %q and %q:\n%s", u.initFlags, u.runFlags, strings.Join(outputs, "\n-- then --\n"))
	return false
}

// try runs the three commands, and returns the lines that tell why the job would not run, or "".
func (u *jobUser) try() (obstacle string) {
	if !u.hasConfig {
		if _, all, err := u.output(slices.Concat([]string{"init", "run.yaml"}, u.initFlags)); err != nil {
			return u.checkedError(all)
		}
		u.hasConfig = true
	}
	out, all, planErr := u.output(slices.Concat([]string{"plan", "run.yaml", "--json", "--hardware", "g6.12xlarge"}, u.runFlags))
	u.plan = out
	if out != "" {
		var plan struct{ Built predict.Counts }
		mustSucceed(u.t, json.Unmarshal([]byte(out), &plan))
		if plan.Built.Sketches == 0 || plan.Built.Sketches > predict.Budget.Sketches || plan.Built.Plans > predict.Budget.Plans {
			u.t.Errorf("all searches of plan built %+v, and the budget of one is %+v", plan.Built, predict.Budget)
		}
	}
	if planErr != nil {
		planErr = errors.New(u.checkedError(all))
	}
	_, all, _ = u.output(slices.Concat([]string{"deploy", "run", "run.yaml", "--binary", u.binary, "--namespace", u.namespace}, u.runFlags))
	job := u.takeJob(u.namespace)
	if job == nil && planErr != nil && strings.Contains(all, "run gofsdp plan --hardware") {
		return u.checkedError(all) + planErr.Error()
	} else if job == nil {
		return u.checkedError(all)
	}
	if obstacle = strings.Join(blockedJob.FindAllString(all, -1), "\n"); obstacle != "" {
		return obstacle
	}
	if planErr != nil {
		u.t.Errorf("deploy run starts the job without a warning, but plan says: %v", planErr)
	}
	u.checkPodSizes(job)
	return ""
}

// checkedError returns the error in a command's output. A setting that it blames must be in the file or the flags.
func (u *jobUser) checkedError(output string) string {
	message := errorLine.FindString(output)
	if message == "" || strings.Contains(output, "goroutine ") {
		u.t.Fatalf("the command failed without an error message:\n%s", output)
	}
	file, _ := os.ReadFile(filepath.Join(u.dir, "run.yaml")) // init may have failed
	for _, match := range blamedKey.FindAllStringSubmatch(message, -1) {
		key := match[1]
		inFile := strings.Contains(string(file), key[strings.LastIndex(key, ".")+1:]+":")
		if !inFile && !strings.Contains(fmt.Sprint(u.initFlags, u.runFlags), key) {
			u.t.Errorf("the error blames %s, which the user has not set:\n%s", key, message)
		}
	}
	return message
}

// followAdvice changes the flags as the message advises, and reports whether it gave any advice that a program can follow.
func (u *jobUser) followAdvice(message string) (followed bool) {
	if flags := strings.Fields(setAdvice.FindString(message)); len(flags) > 0 {
		if u.hasConfig {
			u.runFlags = append(u.runFlags, flags...)
		} else {
			u.initFlags = append(u.initFlags, flags...)
		}
		return true
	}
	if strings.Contains(message, "put the results on") && strings.Contains(message, "--volume-claim") {
		u.runFlags = append(u.runFlags, "--volume-claim", "results")
		return true
	}
	if strings.Contains(message, "with the offloaded state") && strings.Contains(message, "use more nodes") {
		for _, flag := range []string{"--ranks", "--nodes"} {
			value := &u.runFlags[slices.Index(u.runFlags, flag)+1]
			n, err := strconv.Atoi(*value)
			mustSucceed(u.t, err)
			*value = strconv.Itoa(2 * n)
		}
		return true
	}
	return false
}
