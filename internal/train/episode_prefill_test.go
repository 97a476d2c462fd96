package train

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/decode"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// parenthesesTemplate treats reasoning as Qwen3.5's template does: the generation prompt opens it, and only replies
// after the last user message keep it. Parentheses stand for the tags, since they are one token each.
const parenthesesTemplate = `{% for m in messages %}{{ '<|im_start|>' + m.role[0] + '\n' }}` +
	`{% if m.role == 'assistant' and messages[-1].role != 'user' %}({{ '\n' + m.reasoning_content if m.reasoning_content }}){% endif %}` +
	`{{ m.content + '<|im_end|>\n' }}{% endfor %}{{ '<|im_start|>a\n(\n' if add_generation_prompt }}`

// cacheCountingDevice counts the rows that its streams write to the KV caches of all layers.
type cacheCountingDevice struct {
	device.Device
	t    *testing.T
	rows int
}

func (d *cacheCountingDevice) NewStream(name string) device.Stream {
	return cacheCountingStream{d.Device.NewStream(name), d}
}

type cacheCountingStream struct {
	device.Stream
	counter *cacheCountingDevice
}

func (s cacheCountingStream) Launch(op device.Op) {
	if a, ok := op.(*device.AttentionDecode); ok {
		noError(s.counter.t, s.Sync())
		for _, position := range a.Cached.I32() {
			if int(position) < a.CacheLen { // padding lies beyond the cache
				s.counter.rows++
			}
		}
	}
	s.Stream.Launch(op)
}

func TestEpisodePrefillReusesHistory(t *testing.T) {
	testtier.Long(t)
	const calls, reasoningLen = 10, 150
	for _, c := range []struct {
		name, role                string
		returnsReasoning          bool
		turns                     int // that the history keeps
		task, answer, observation int // tokens
		prompts                   int // the tokens of all calls' prompts
		withKV, withSnapshot      int // the ideal prefill of attention, and of DeltaNet
	}{
		{"reasoning returned", "tool", true, 10, 767, 66, 155, 25050, 2271, 2271},
		{"reasoning dropped", "tool", false, 10, 767, 66, 155, 18255, 2883, 2928},
		{"user observations", "user", true, 10, 507, 43, 148, 14215, 2344, 2380},
		{"last three turns", "user", true, 3, 507, 43, 148, 9994, 4756, 7858},
	} {
		for _, m := range []struct {
			family                 string
			attentionLayers, ideal int
		}{{"qwen3", 2, c.withKV}, {"qwen3_5", 1, c.withSnapshot}} {
			t.Run(c.name+"/"+m.family, func(t *testing.T) {
				if m.family == "qwen3" && c.turns == calls {
					testtier.Full(t)
				}
				w := longEpisodeWork(t, m.family, fmt.Sprintf(`{"prompt":[{"role":"user","content":%q}],"role":%q,"reasoning":%t,"turns":%d,"observation":%d}`,
					strings.Repeat("t", c.task), c.role, c.returnsReasoning, c.turns, c.observation))
				dev := &cacheCountingDevice{Device: cpuDevice(t), t: t}
				r := openOn(t, w, dev)
				if d := r.Plan.Decoding; d.Seqs*d.Prefill < c.observation {
					t.Errorf("an observation does not fit one pass of %+v", d)
				}
				prompts, letter := 0, 'a'
				scriptTurns(r, func(q decode.Request, _ int) string {
					prompts += len(q.Prompt)
					letter++
					return strings.Repeat("r", reasoningLen) + ")" + strings.Repeat(string(letter), c.answer)
				})
				_, err := r.Train(t.Context(), new(seen))
				noError(t, err)
				prefill := dev.rows/m.attentionLayers - calls*(reasoningLen+1+c.answer)
				t.Logf("prefilled %d of %d prompt tokens", prefill, prompts)
				if prompts != c.prompts || prefill < c.withKV*9/10 || prefill > m.ideal*11/10 {
					t.Errorf("want about %d of %d", m.ideal, c.prompts)
				}
			})
		}
	}
}

// longEpisodeWork plays one episode of ten_turns on a row.
func longEpisodeWork(t *testing.T, family, row string) Work {
	w := functionWork(t, family, "ten_turns")
	path := filepath.Join(w.Model, "config.json")
	config, err := os.ReadFile(path)
	noError(t, err)
	noError(t, os.WriteFile(path, bytes.Replace(config, []byte(`embeddings": 512`), []byte(`embeddings": 8192`), 1), 0o666))
	noError(t, os.WriteFile(filepath.Join(w.Model, "chat_template.jinja"), []byte(parenthesesTemplate), 0o666))
	noError(t, os.WriteFile(w.Data.Path[0], []byte(row), 0o666))
	w.Data.SequenceLength = 4608
	w.Train.Steps = 1
	w.Train.GRPO.PromptsPerStep = 1
	w.Train.GRPO.NumGenerations = 1
	w.Train.GRPO.MaxCompletionLength = 256
	return w
}
