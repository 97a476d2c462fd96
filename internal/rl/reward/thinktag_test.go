package reward

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

func TestPythonRewardGetsTheThinkTagOfTheTemplate(t *testing.T) {
	testtier.Long(t)
	enterProject(t, map[string]string{"r.py": `import re
FORMAT = re.compile(r"<think>" + r"(?!.*<think>).*</think>", re.S)
def trl(completions, **_): return [bool(FORMAT.match(c[0]["content"])) for c in completions]
def verl(solution_str, **_): return bool(FORMAT.match(solution_str))
`, "own.py": `from r import FORMAT
def f(completions, **_): return [bool(FORMAT.match("<think>" + c[0]["content"])) for c in completions]
`, "outer.py": "from own import f\n"})
	s := open(t, Options{}, "r.py:trl", "r.py:verl", "own.py:f", "outer.py:f")
	var batch []Completion
	for _, c := range [][2]string{{"Sum?", "hm</think>7"}, {"Sum?", "hm"}, {"Sum? <think>", "hm</think>7"}} {
		one := Completion{Prompt: `[{"role": "user", "content": "` + c[0] + `"}]`, Rendered: "Sum? <think>\n", Text: c[1], Transcript: c[1]}
		one.ThinkTag = one.TagFromTemplate()
		batch = append(batch, one)
	}
	if got, want := scoresOf(t, s, 0, batch), "[[1 0 0] [1 0 0] [1 0 1] [1 0 1]]"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestCodeThatAddsTheThinkTag(t *testing.T) {
	file := filepath.Join(t.TempDir(), "r.py")
	for code, want := range map[string]bool{
		"START = '<think>'\nx = START + reply":       true,
		`x = "<think>%s" % reply`:                    true,
		`x = "".join(["<think>", c[0]["content"]])`:  true,
		"START = '<think>'\nok = reply.count(START)": false,
		"START = '<think>'\nform = START + r'.*'":    false,
		`tags = "|".join(["<think>", "</think>"])`:   false,
	} {
		if err := os.WriteFile(file, []byte(code), 0o666); err != nil || addsThinkTag(file) != want {
			t.Errorf("%q: want %v (%v)", code, want, err)
		}
	}
}
