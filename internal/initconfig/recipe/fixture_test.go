package recipe_test

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/base/progress"
	"github.com/gofsdp/gofsdp/internal/initconfig"
	"github.com/gofsdp/gofsdp/internal/testutil/hubmodel"
)

var rewrite = flag.Bool("rewrite", false, "rewrite what testdata records of the real trainers")

func TestMain(m *testing.M) {
	progress.Muted.Store(true)
	m.Run()
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func writeFile(t *testing.T, name, content string) {
	t.Helper()
	must(t, os.MkdirAll(filepath.Dir(name), 0o777))
	must(t, os.WriteFile(name, []byte(content), 0o666))
}

type object = map[string]any

func toJSON(v any) string {
	text, _ := json.Marshal(v) // only maps, lists and scalars
	return string(text)
}

const fixtureRows = 14

func writeRows(t *testing.T, name string, row func(i int) object) {
	var b strings.Builder
	for i := range fixtureRows {
		b.WriteString(toJSON(row(i)) + "\n")
	}
	writeFile(t, name, b.String())
}

// plainTemplate has a default system prompt, as Qwen2.5's does.
const plainTemplate = `{% if messages[0].role != 'system' %}{{ '<|im_start|>system\nBe kind.<|im_end|>\n' }}{% endif %}` +
	`{% for m in messages %}{{ '<|im_start|>' ~ m.role ~ '\n' }}{% if m.role == 'assistant' %}` +
	`{% generation %}{{ m.content ~ '<|im_end|>\n' }}{% endgeneration %}{% else %}{{ m.content ~ '<|im_end|>\n' }}{% endif %}{% endfor %}` +
	`{% if add_generation_prompt %}{{ '<|im_start|>assistant\n' }}{% endif %}`

// enterFixture changes to a new directory with three tiny models, rows in each trainer's forms, and rewards.
func enterFixture(t *testing.T) {
	t.Chdir(t.TempDir())
	for name, value := range map[string]string{
		"XDG_CACHE_HOME": t.TempDir(), "HF_HOME": t.TempDir(), "HF_HUB_OFFLINE": "1",
		"NPROC_PER_NODE": "", "NNODES": "", "CUDA_VISIBLE_DEVICES": "", "USE_HF": "", "MAX_PIXELS": "",
	} {
		t.Setenv(name, value)
		if value == "" {
			must(t, os.Unsetenv(name))
		}
	}
	writeModel(t, "Qwen2.5-tiny", "Qwen2", plainTemplate)
	writeModel(t, "Qwen3-tiny", "Qwen3", hubmodel.ThinkingTemplate("optional"))
	must(t, hubmodel.WriteVL("Qwen3-VL-tiny", "qwen3_vl"))
	must(t, hubmodel.AddImageSupport("Qwen3-VL-tiny"))
	writeFile(t, "Qwen3-VL-tiny/chat_template.jinja", hubmodel.WithImages(plainTemplate))
	processor, err := os.ReadFile("Qwen3-VL-tiny/preprocessor_config.json")
	must(t, err)
	writeFile(t, "Qwen3-VL-tiny/preprocessor_config.json", strings.Replace(string(processor), "1024", "262144", 1)) // Qwen's 16,384 tokens
	writeFixtureRows(t)
	writeFile(t, "data/dataset_info.json", datasetInfo)
	writeFile(t, "scores.py", "def brief(completions, **kwargs):\n    return [0.0 for _ in completions]\n\n\n"+
		"def compute_score(data_source, solution_str, ground_truth, extra_info=None, bonus=0):\n    return bonus\n\n\n"+
		"def main(reward_inputs, bonus=0):\n    return [{'overall': bonus} for _ in reward_inputs]\n")
	writeFile(t, "plugin.py", "try:\n    from swift.rewards import ORM, orms\nexcept ImportError:\n    ORM, orms = object, {}\n\n\n"+
		"class Brief(ORM):\n    def __call__(self, completions, **kwargs):\n        return [0.0 for _ in completions]\n\n\norms['is_brief'] = Brief\n")
}

func writeModel(t *testing.T, dir, family, template string) {
	must(t, hubmodel.WriteForGPU(dir, strings.ToLower(family)))
	content, err := os.ReadFile(dir + "/config.json")
	must(t, err)
	writeFile(t, dir+"/config.json", `{"architectures": ["`+family+`ForCausalLM"], `+string(content[1:]))
	writeFile(t, dir+"/chat_template.jinja", template)
}

const datasetInfo = `{
  "alpaca": {"file_name": "alpaca.jsonl"},
  "history": {"file_name": "history.jsonl", "columns": {"prompt": "query", "response": "response", "system": "system", "history": "history"}},
  "sharegpt": {"file_name": "sharegpt.jsonl", "formatting": "sharegpt"},
  "tagged": {"file_name": "tagged.jsonl", "formatting": "sharegpt", "columns": {"messages": "talk", "system": "rule"},
    "tags": {"role_tag": "who", "content_tag": "says", "user_tag": "q", "assistant_tag": "a"}},
  "chats": {"file_name": "chats/train.jsonl", "formatting": "sharegpt", "columns": {"messages": "messages"},
    "tags": {"role_tag": "role", "content_tag": "content", "user_tag": "user", "assistant_tag": "assistant", "system_tag": "system"}},
  "images": {"file_name": "images.jsonl", "formatting": "sharegpt", "columns": {"messages": "messages", "images": "images"},
    "tags": {"role_tag": "role", "content_tag": "content", "user_tag": "user", "assistant_tag": "assistant"}},
  "pairs": {"file_name": "pairs/train.jsonl", "ranking": true, "columns": {"prompt": "prompt", "chosen": "chosen", "rejected": "rejected"}},
  "chat_pairs": {"file_name": "chat_pairs.jsonl", "formatting": "sharegpt", "ranking": true,
    "columns": {"messages": "conversations", "chosen": "good", "rejected": "bad"}}
}`

func writeFixtureRows(t *testing.T) {
	question := func(i int) string { return fmt.Sprintf("Add %d%s", i, strings.Repeat(" and 1", i%4*i/2)) }
	answer := func(i int) string { return fmt.Sprintf("It is %d.", 2*i) }
	reasoned := func(i int) string {
		return []string{"", "<think>\nSum.\n</think>\n\n", ""}[i%3] + answer(i)
	}
	some := func(i int, text string) string { return []string{"", text}[i%2] }
	turns := func(i int, role, content, user, assistant string, reply func(int) string) (list []object) {
		list = []object{{role: user, content: question(i)}, {role: assistant, content: reply(i)}}
		if i%2 == 1 {
			list = append(list, object{role: user, content: "Again?"}, object{role: assistant, content: reply(i + 3)})
		}
		return list
	}
	chat := func(i int) []object { return turns(i, "role", "content", "user", "assistant", reasoned) }
	for name, row := range map[string]func(i int) object{
		"alpaca": func(i int) object {
			return object{"instruction": question(i), "input": some(i, "twice"), "output": answer(i)}
		},
		"history": func(i int) object {
			return object{"query": question(i), "response": answer(i), "system": "Be brief.", "history": [][]string{{"Hi", "Hello"}}}
		},
		"sharegpt": func(i int) object { return object{"conversations": turns(i, "from", "value", "human", "gpt", answer)} },
		"tagged": func(i int) object {
			talk := turns(i, "who", "says", "q", "a", answer)
			if i == 5 { // LLaMA-Factory skips it
				talk = talk[:3]
			}
			return object{"rule": some(i, "Be exact."), "talk": talk}
		},
		"chats/train": func(i int) object {
			return object{"messages": append([]object{{"role": "system", "content": "Be brief."}}[:i/2%2], chat(i)...)}
		},
		"images": func(i int) object {
			file := fmt.Sprintf("data/%d.png", i)
			writeFile(t, file, string(hubmodel.PNG(32+8*(i%2), 32, uint64(i))))
			return object{"images": []string{file}, "messages": []object{
				{"role": "user", "content": "<image>" + question(i)}, {"role": "assistant", "content": answer(i)},
			}}
		},
		"completions/train": func(i int) object { return object{"prompt": question(i) + ":", "completion": " " + answer(i)} },
		"texts/train":       func(i int) object { return object{"text": question(i) + ". " + answer(i)} },
		"pairs/train": func(i int) object {
			return object{"prompt": question(i), "chosen": answer(i), "rejected": "No idea, sorry."}
		},
		"chat_pairs": func(i int) object {
			talk := turns(i, "from", "value", "human", "gpt", answer)
			return object{"conversations": talk[:len(talk)-1], "good": talk[len(talk)-1], "bad": object{"from": "gpt", "value": "No."}}
		},
		"message_pairs/train": func(i int) object {
			talk := turns(i, "role", "content", "user", "assistant", answer)
			return object{"prompt": talk[:len(talk)-1], "chosen": talk[len(talk)-1:], "rejected": []object{{"role": "assistant", "content": "No."}}}
		},
		"swift_pairs": func(i int) object {
			return object{"messages": turns(i, "role", "content", "user", "assistant", answer), "rejected_response": "No."}
		},
		"prompts/train": func(i int) object {
			return object{"prompt": chat(2 * i)[:1], "data_source": "sums", "reward_model": object{"ground_truth": fmt.Sprint(i)}}
		},
		"swift_prompts": func(i int) object { return object{"messages": chat(2 * i)[:1], "solution": fmt.Sprint(i)} },
		"problems":      func(i int) object { return object{"problem": question(i), "answer": fmt.Sprint(i)} },
	} {
		writeRows(t, "data/"+name+".jsonl", row)
	}
}

// imported is what init writes and prints for a recipe.
type imported struct {
	config.Config
	yaml, report string
}

var shellWord = regexp.MustCompile(`'[^']*'|\S+`)

func splitWords(line string) (words []string) {
	for _, word := range shellWord.FindAllString(line, -1) {
		words = append(words, strings.Trim(word, "'"))
	}
	return words
}

// importCommand runs init with o on a command, whose words may be in single quotes.
func importCommand(t *testing.T, command string, o initconfig.Options) (imported, error) {
	t.Helper()
	return importUnder(t.Context(), t, command, o)
}

func importUnder(ctx context.Context, t *testing.T, command string, o initconfig.Options) (imported, error) {
	t.Helper()
	return importWords(ctx, t, splitWords(command), o)
}

func importWords(ctx context.Context, t *testing.T, words []string, o initconfig.Options) (i imported, err error) {
	t.Helper()
	o.File, o.Recipe.Command, o.Recipe.Force = "run.yaml", words, true
	c, err := initconfig.New(ctx, o, func(string, ...any) {})
	if err != nil {
		return i, err
	}
	defer c.Close()
	var report strings.Builder
	must(t, c.WriteNextSteps(&report, ""))
	i.yaml, i.report = string(c.YAML()), report.String()
	b := config.Bind(&i.Config)
	b.Load("run.yaml", c.YAML())
	return i, b.Check()
}

func onGPUs(n int) initconfig.Options {
	return initconfig.Options{Recipe: initconfig.RecipeOptions{GPUs: n}}
}

// value returns the text of a key's value.
func (i imported) value(key string) string {
	var value any = i.Tree()
	for name := range strings.SplitSeq(key, ".") {
		value = value.(map[string]any)[name]
	}
	return fmt.Sprint(value)
}
