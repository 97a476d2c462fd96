package runner

import (
	"bytes"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/inference"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/testutil/testdevice"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
	"github.com/gofsdp/gofsdp/internal/train"
)

// chatRows returns a chat for each question, all with the same answer.
func chatRows(answer string, questions ...string) (rows string) {
	for _, q := range questions {
		rows += fmt.Sprintf(`{"messages": [{"role": "user", "content": %q}, {"role": "assistant", "content": %q}]}`+"\n", q, answer)
	}
	return rows
}

// sampleConfigs changes into a directory with a model that has weights, and returns configurations
// that train it on chats and validate it on held.jsonl.
func sampleConfigs(t *testing.T) (base string, _ func(settings ...string) config.Config) {
	base = filepath.Join(mustTrain(t, chatConfig(t)).Dir, "model")
	writeFile(t, "held.jsonl", chatRows("a", "q20", "q21", "q22"))
	return base, func(settings ...string) config.Config {
		return testConfig(t, "", append([]string{
			"model=" + base, "data.tokenizer=model", "data.path=chats.jsonl", "data.validation=held.jsonl", "data.holdout=0", "data.sequence_length=32",
			"train.batch=2", "train.steps=30", "train.lr=0.01", "train.sample.held_out=3", "train.sample.tokens=6",
		}, settings...)...)
	}
}

// chatReply returns the greedy reply of generate --chat.
func chatReply(t *testing.T, model, message string, tokens int) (reply inference.Reply) {
	t.Helper()
	m := inference.Model{Name: model, Precision: "f32", Device: testdevice.NewReference()}
	pass, err := m.PreparePrompt(t.Context(), inference.Prompt{Text: message, Chat: true}, train.Sample{Tokens: tokens}, 0, nil, &reply)
	must(t, err)
	must(t, pass.Execute(t.Context()))
	return reply
}

// wantChatReplies compares each sample's reply with that of generate --chat for the model.
func wantChatReplies(t *testing.T, model string, samples []record.HeldOutSample, reply func(record.HeldOutSample) record.Reply) {
	t.Helper()
	if len(samples) == 0 {
		t.Fatal("no samples")
	}
	for _, s := range samples {
		question := strings.TrimSuffix(strings.TrimPrefix(s.Prompt, "u:"), "<|end|>a:")
		want := chatReply(t, model, question, 6)
		if reply(s) != (record.Reply{Text: want.Text, Tokens: want.Tokens, FinishReason: want.FinishReason}) {
			t.Errorf("%q: got %+v, but %s replies %+v", s.Prompt, reply(s), model, want)
		}
	}
}

func baseReply(s record.HeldOutSample) record.Reply  { return s.Base }
func tunedReply(s record.HeldOutSample) record.Reply { return s.Tuned }

func TestSamplesMatchGenerateAndLeaveTrainingUnchanged(t *testing.T) {
	testtier.Long(t)
	base, configure := sampleConfigs(t)
	for _, settings := range [][]string{
		nil,
		{"scaling.num_workers=2", "scaling.sharding.strategy=full_shard", "data.share_prefixes=true"},
		{"scaling.sharding.strategy=auto", "scaling.sharding.offload=parameters", "scaling.sharding.generation_gather=per_token"}, // the search reads the data
		{"train.lora.rank=4", "train.lora.merge=true", "train.recompute=block"},
	} {
		got, want := mustTrain(t, configure(settings...)), mustTrain(t, configure(append(settings, "train.sample.held_out=0")...))
		if weightsOf(t, got) != weightsOf(t, want) || metricsOf(t, got) != metricsOf(t, want) {
			t.Errorf("%v: the samples changed the weights or losses", settings)
		}
		samples := storedRecord(t, got).HeldOutSamples
		wantChatReplies(t, base, samples, baseReply)
		wantChatReplies(t, filepath.Join(got.Dir, "model"), samples, tunedReply)
		s := samples[0]
		if len(samples) != 3 || settings == nil &&
			(s.Base.FinishReason != "length" || s.Tuned != record.Reply{Text: s.Expected, Tokens: 1, FinishReason: "stop"}) {
			t.Errorf("%v: got %+v", settings, samples)
		}
	}
}

func TestSampleIsCutOffAtSequenceLength(t *testing.T) {
	_, configure := sampleConfigs(t)
	s := mustTrain(t, configure("train.steps=1", "train.sample.tokens=99")).Record.HeldOutSamples[0]
	if prompt := len("u:q20") + 1 + len("a:"); s.Base.FinishReason != "context" || s.Base.Tokens != 32-prompt+1 {
		t.Errorf("got %+v", s)
	}
}

func TestResumeKeepsBaseReplies(t *testing.T) {
	testtier.Medium(t)
	_, configure := sampleConfigs(t)
	want := mustTrain(t, configure()).Record.HeldOutSamples
	cfg := configure("train.sample.held_out=2")
	got := interruptAt(t, cfg, 4).Record.HeldOutSamples
	if len(got) != 2 || got[0].Base != want[0].Base || got[0].Tuned != (record.Reply{}) {
		t.Errorf("the interrupted run has %+v", got)
	}
	cfg.Train.Sample.HeldOut = 0 // its checkpoint must pass the replies on
	interruptAt(t, cfg, 8)
	cfg.Train.Sample.HeldOut = 3
	want[2].Base = record.Reply{}
	if diff := cmp.Diff(want, mustTrain(t, cfg).Record.HeldOutSamples); diff != "" {
		t.Errorf("the resumed run differs (-want +got):\n%s", diff)
	}
}

// The held-out answer is that of the base model, which training replaces.
func TestResultsDescribeBestStep(t *testing.T) {
	testtier.Long(t)
	_, configure := sampleConfigs(t)
	tuned := filepath.Join(mustTrain(t, configure()).Dir, "model")
	writeFile(t, "other.jsonl", chatRows("b", "q1", "q2", "q3", "q4", "q5", "q6"))
	settings := []string{"model=" + tuned, "data.path=other.jsonl", "train.warmup=20", "train.eval_every=1", "train.task.path=held.jsonl", "train.task.before=false"}
	last, best := mustTrain(t, configure(settings...)).Record, mustTrain(t, configure(append(settings, "train.export_best=true")...))
	wantChatReplies(t, filepath.Join(best.Dir, "model"), best.Record.HeldOutSamples, tunedReply)
	for want, r := range map[string]*record.Run{"b": last, "a": best.Record} {
		got := r.HeldOutSamples[0].Tuned.Text
		if got != want || (r.Task.Score.Accuracy == 1) != (want == "a") || (r.ExportedStep < 30) != (want == "a") {
			t.Errorf("step %d replies %q, want %q; its accuracy is %v", r.ExportedStep, got, want, r.Task.Score.Accuracy)
		}
	}
}

func TestSamplePromptsOfEachDataKind(t *testing.T) {
	testtier.Long(t)
	_, configure := sampleConfigs(t)
	const turn = `{"role": "user", "content": "%s"}, {"role": "assistant", "content": "%s"}`
	turns := func(last string) string {
		return fmt.Sprintf(`{"messages": [`+turn+", "+turn+"]}", "q", "x", "r", last)
	}
	for _, c := range []struct {
		row, setting     string
		prompt, expected string
		log              string
	}{
		{row: turns("y"), prompt: "u:q<|end|>a:x<|end|>u:r<|end|>a:", expected: "y", log: "has only 1 distinct prompt"},
		{row: turns(strings.Repeat("y", 40)), prompt: "u:q<|end|>a:", expected: "x"},
		{row: `{"prompt": "q:", "completion": "x"}`, prompt: "q:", expected: "x"},
		{row: `{"prompt": "q:", "chosen": "xy", "rejected": "xz"}`, setting: "train.objective=dpo", prompt: "q:", expected: "xy"},
		{row: `{"question": "q", "chosen": "xy", "rejected": "z"}`, setting: "train.objective=dpo", prompt: "u:q<|end|>a:", expected: "xy"},
		{row: turns("y"), setting: "data.loss=all", log: "no effect with data.loss: all"},
		{row: turns("y"), setting: "data.validation=[]", log: "no effect without held-out data"},
		{row: `{"text": "some plain text"}`, log: "no effect on plain text"},
		{row: `{"prompt": "` + strings.Repeat("q", 40) + `", "completion": "x"}`, log: "fills a sequence"},
	} {
		writeFile(t, "chats.jsonl", strings.Repeat(strings.Replace(c.row, `: "q`, `: "p`, 1)+"\n", 4))
		writeFile(t, "held.jsonl", strings.Repeat(c.row+"\n", 2))
		settings := []string{"train.steps=1", "data.allow=leaked_rows"}
		if c.setting != "" {
			settings = append(settings, c.setting)
		}
		var out bytes.Buffer
		r, err := Train(t.Context(), configure(settings...), Options{Stdout: &out, Stderr: &out})
		must(t, err)
		var got, want []string
		for _, s := range r.Record.HeldOutSamples {
			got = append(got, s.Prompt, s.Expected)
		}
		if c.prompt != "" {
			want = []string{c.prompt, c.expected}
		}
		if !slices.Equal(got, want) || !strings.Contains(out.String(), c.log) {
			t.Errorf("%s: got %q, want %q and the line %q in:\n%s", c.row, got, want, c.log, &out)
		}
	}
}
