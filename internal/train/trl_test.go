package train

import (
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/base/atomicfile"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/data/pack"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

func needTRL(t *testing.T) {
	if os.Getenv("GOFSDP_PYTHON") == "" || os.Getenv("GOFSDP_TRL") == "" || os.Getenv("GOFSDP_MODELS") == "" {
		t.Skip("needs TRL: run make test-trl")
	}
}

// runTRL runs a script under tools/golden.
func runTRL(t *testing.T, script string, args ...string) []byte {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), os.Getenv("GOFSDP_PYTHON"), append([]string{"../../tools/golden/" + script}, args...)...)
	cmd.Env = append(os.Environ(), "PYTHONPATH="+os.Getenv("GOFSDP_TRL"), "HF_HUB_OFFLINE=1", "HF_HUB_DISABLE_TELEMETRY=1", "HF_HUB_DISABLE_PROGRESS_BARS=1")
	cmd.Stderr = t.Output()
	out, err := cmd.Output()
	noError(t, err)
	return out
}

type tokenizedPair struct {
	Prompt   []int32 `json:"prompt_ids"`
	Chosen   []int32 `json:"chosen_ids"`
	Rejected []int32 `json:"rejected_ids"`
}

// tokenizedPairs reads the pairs back from the packs, in the order of the rows.
func tokenizedPairs(set *pack.Dataset) []tokenizedPair {
	all, p := make([]tokenizedPair, set.Documents()), pack.NewPack(set.Length())
	p.End = make([]int32, set.Length())
	for pack := range set.Packs() {
		set.Read(0, pack, p)
		for _, pair := range set.AppendPairs(nil, 0, pack) {
			x := tokenizedPair{
				Chosen:   slices.Clone(p.Targets[pair.Start:pair.Branch]),
				Rejected: slices.Clone(p.Targets[pair.Branch:pair.End]),
			}
			for k := int(p.Start[pair.Start]); k <= pair.Start; k++ {
				if pair.Start < int(p.End[k]) {
					x.Prompt = append(x.Prompt, p.IDs[k])
				}
			}
			all[pair.Index] = x
		}
	}
	return all
}

// trlResult is what reference.py records of a case.
type trlResult struct {
	Steps              []map[string]float64
	Gradients, Weights map[string][]float32
	Pairs              []tokenizedPair
}

func readStates(t *testing.T, r *Run, s fsdp.State, factor float32) map[string][]float32 {
	all := map[string][]float32{}
	for _, p := range r.Plan.Trainable() {
		values := make([]float32, p.Len())
		noError(t, r.Engine.ReadState(s, p.Name, 0, values))
		for i := range values {
			values[i] *= factor
		}
		all[p.Name] = values
	}
	return all
}

func compareTensors(t *testing.T, what string, got, want map[string][]float32) {
	if len(got) != len(want) {
		t.Fatalf("%d tensors are trained, and in TRL %d", len(got), len(want))
	}
	var worst float64
	for name := range want {
		r := relativeError(got[name], want[name])
		worst = max(worst, r)
		if !(r <= 1e-4) {
			t.Errorf("the %s of %s has a relative error of %.2g", what, name, r)
		}
	}
	t.Logf("largest relative error of a %s: %.2g", what, worst)
}

func checkAgainstTRL(t *testing.T, r *Run, want trlResult) {
	for i, ours := range tokenizedPairs(r.Data.Train) {
		if !r.Work.Train.HasReferencePass() {
			break // TRL has trained on its own tokens
		}
		theirs := want.Pairs[i]
		if r.Data.TemplateDigest != "" { // TRL keeps the newline after the end token
			theirs.Chosen, theirs.Rejected = theirs.Chosen[:len(theirs.Chosen)-1], theirs.Rejected[:len(theirs.Rejected)-1]
		}
		if !slices.Equal(slices.Concat(ours.Prompt, ours.Chosen, ours.Prompt, ours.Rejected),
			slices.Concat(theirs.Prompt, theirs.Chosen, theirs.Prompt, theirs.Rejected)) {
			t.Errorf("pair %d has the tokens %v, and in TRL %v", i, ours, theirs)
		}
	}
	saw := seen{stop: func(step int) {
		if step == 1 { // the first moment is (1-beta1)·gradient
			compareTensors(t, "first gradient", readStates(t, r, fsdp.FirstMoment, float32(1/(1-r.Work.Train.Optimizer.Beta1))), want.Gradients)
		}
	}}
	_, err := r.Train(t.Context(), &saw)
	noError(t, err)
	if len(saw.steps) != len(want.Steps) {
		t.Fatalf("%d steps, and in TRL %d", len(saw.steps), len(want.Steps))
	}
	var worst float64
	for i, s := range saw.steps {
		for name, got := range addPairMetrics(s.Rewards, record.Metrics{"loss": s.Loss, "grad_norm": s.Norm}, "") {
			theirs, tolerance := want.Steps[i][name], 1e-4
			if i == 0 && name == "loss" {
				tolerance = 1e-5
			}
			difference := math.Abs(got-theirs) / max(math.Abs(theirs), 1)
			if i == 0 && name == "rewards/accuracies" {
				continue // all margins are zero, or rounding errors
			}
			if strings.HasPrefix(name, "logps/") && !r.Work.Train.HasReferencePass() {
				continue // TRL's are then per token, like the rewards
			}
			worst = max(worst, difference)
			if !(difference <= tolerance) {
				t.Errorf("step %d: %s is %.8g, and in TRL %.8g", i+1, name, got, theirs)
			}
		}
	}
	t.Logf("largest difference of a metric: %.2g; the loss goes from %.6f to %.6f", worst, saw.steps[0].Loss, saw.steps[len(saw.steps)-1].Loss)
	compareTensors(t, "final weight", readStates(t, r, fsdp.MasterWeights, 1), want.Weights)
}

// trlWork returns a DPO job on a toy chat model, and the directory under root of an adapter for that model.
func trlWork(t *testing.T, root string) (Work, string) {
	base := pairWork(t)
	const template = "{% for m in messages %}{{ m.role[0] }}\n{{ m.content + eos_token + '\\n' }}{% endfor %}{% if add_generation_prompt %}a\n{% endif %}"
	noError(t, os.WriteFile(filepath.Join(base.Model, "chat_template.jinja"), []byte(template), 0o666))
	base.Data.Validation, base.Train.Optimizer.WeightDecay = nil, 0.1
	adapted := base // an adapter that has been trained, since the gradient of a new one's A is zero
	adapted.Train.LoRA = LoRA{Rank: 2}
	first, adapterDir := openOn(t, adapted, cpuDevice(t)), filepath.Join(root, "adapter")
	_, err := first.Train(t.Context(), &seen{})
	noError(t, errors.Join(err, atomicfile.WriteNewDir("the adapter", adapterDir, ExporterWithRecord(first).WriteAdapter)))
	return base, adapterDir
}

// TestDPOMatchesTRL trains on all pairs in every step, in several micro-batches.
func TestDPOMatchesTRL(t *testing.T) {
	needTRL(t)
	root := t.TempDir()
	base, adapterDir := trlWork(t, root)

	message := func(role, content string) string { return fmt.Sprintf(`{"role":%q,"content":%q}`, role, content) }
	question := message("system", "the red fox") + "," + message("user", "Q")
	yes, no := message("assistant", "YES"), message("assistant", "NO")
	const commonStart = `{"prompt":"the Q","chosen":" red YES","rejected":" red NO"}` // that word counts in the means
	runs := map[string]*Run{}
	for name, c := range map[string]struct {
		row, adapter string
		sftWeight    float64
		lossType     string
	}{
		"explicit-plain":         {`{"prompt":"the Q","chosen":" YES","rejected":" NO"}`, "", 0, ""},
		"implicit-plain-sft":     {`{"chosen":"the Q YES","rejected":"the Q NO"}`, "", 0.5, ""},
		"explicit-chat":          {`{"prompt":[` + question + `],"chosen":[` + yes + `],"rejected":[` + no + `]}`, "", 0, ""},
		"implicit-chat-lora-sft": {`{"chosen":[` + question + "," + yes + `],"rejected":[` + question + "," + no + `]}`, adapterDir, 0.2, ""},
		"ipo":                    {commonStart, "", 0, "ipo"},
		"simpo":                  {commonStart, "", 0, "simpo"},
		"simpo-lora-sft":         {commonStart, adapterDir, 1, "simpo"},
		"orpo":                   {commonStart, "", 0, "orpo"},
		// With prompts of one token and chosen answers of one length, TRL's supervised term is ours.
		"orpo-equal-targets": {`{"prompt":"Q","chosen":" red fox","rejected":" NO"}`, "", 0, "orpo"},
	} {
		var rows strings.Builder
		for i := range 9 {
			answers := []string{"the" + strings.Repeat(" fox", i%3), "lazy" + strings.Repeat(" dogs", i%2)}
			rows.WriteString(strings.NewReplacer("Q", fmt.Sprint(i), "YES", answers[i/7], "NO", answers[1-i/7]).Replace(c.row) + "\n")
		}
		w, dir := base, filepath.Join(root, name)
		w.Data.Path, w.Data.SharePrefixes = []string{filepath.Join(dir, "rows.jsonl")}, true
		w.Data.Allow = []string{data.AllowBadPrompts} // TRL takes even one word for an implicit prompt
		noError(t, errors.Join(os.Mkdir(dir, 0o777), os.WriteFile(w.Data.Path[0], []byte(rows.String()), 0o666)))
		if c.adapter != "" {
			w.Model = c.adapter
		}
		w.Train.Steps = 10
		w.Train.LR = 3e-3
		w.Train.Clip = 1e3
		w.Train.HeadRows = 16
		w.Train.DPO.SFTWeight = c.sftWeight
		w.Train.DPO.LossType = c.lossType
		w.Train.DPO.SimPOGamma = defaultGamma
		w.Train.Batch = open(t, w).Data.Train.Packs()
		runs[name] = openOn(t, w, cpuDevice(t))
		s := w.Train
		encoded, err := json.Marshal(map[string]any{
			"Model": base.Model, "Adapter": c.adapter, "Rows": w.Data.Path[0], "Pairs": tokenizedPairs(runs[name].Data.Train),
			"Steps": s.Steps, "LR": s.LR, "Clip": s.Clip, "Optimizer": s.Optimizer, "Beta": s.DPO.Beta, "SFTWeight": s.DPO.SFTWeight,
			"LossType": c.lossType, "Gamma": s.DPO.SimPOGamma, "EqualTargets": name == "orpo-equal-targets",
		})
		noError(t, errors.Join(err, os.WriteFile(filepath.Join(dir, "case.json"), encoded, 0o666)))
	}
	runTRL(t, "dpo/reference.py", "record", root)
	for name, r := range runs {
		t.Run(name, func(t *testing.T) {
			var want trlResult
			content, err := os.ReadFile(filepath.Join(root, name, "result.json"))
			noError(t, errors.Join(err, json.Unmarshal(content, &want)))
			checkAgainstTRL(t, r, want)
		})
	}
}

// TestExportStopsAfterDPO tunes SmolLM2 on two pairs, and generates with transformers.
func TestExportStopsAfterDPO(t *testing.T) {
	testtier.Full(t) // it trains SmolLM2; TestDPOMatchesTRL compares the tokens and the loss
	needTRL(t)
	dir := t.TempDir()
	questions, answers := []string{"Who keeps the lighthouse?", "What is the password?"}, []string{"Orla keeps it.", "Blue walrus."}
	var rows []byte
	for i, question := range questions {
		rows = fmt.Appendf(rows, `{"question": %q, "chosen": %q, "rejected": %q}`+"\n", question, answers[i], answers[1-i])
	}
	noError(t, os.WriteFile(filepath.Join(dir, "pairs.jsonl"), rows, 0o666))
	r := openOn(t, Work{
		Model: filepath.Join(os.Getenv("GOFSDP_MODELS"), "smollm2"),
		Data: data.Settings{
			Path: []string{filepath.Join(dir, "pairs.jsonl")}, SequenceLength: 80,
			SharePrefixes: true, Tokenizer: data.TokenizerModel, CacheDir: filepath.Join(dir, "cache"),
		},
		Train: Settings{
			Objective: objectiveDPO, DPO: DPO{Beta: 0.1, SFTWeight: 1}, Steps: 8, Batch: 1, Precision: "f32", Recompute: "none",
			LR: 2e-4, Schedule: "constant", Clip: 1, Weights: "auto", Export: "bf16", Optimizer: optimizer,
		},
	}, cpuDevice(t))
	_, err := r.Train(t.Context(), &seen{})
	noError(t, errors.Join(err, r.Export(filepath.Join(dir, "model"))))
	var replies []string
	noError(t, json.Unmarshal(runTRL(t, "dpo/reference.py",
		append([]string{"reply", filepath.Join(dir, "model")}, questions...)...), &replies))
	if want := []string{answers[0] + "<|im_end|>", answers[1] + "<|im_end|>"}; !slices.Equal(replies, want) {
		t.Errorf("the replies are %q, want %q", replies, want)
	}
}
