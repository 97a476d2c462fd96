package reward

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func wantError(t *testing.T, err error, pattern string) {
	t.Helper()
	if err == nil || !regexp.MustCompile(pattern).MatchString(err.Error()) {
		t.Errorf("got the error %v, want %s", err, pattern)
	}
}

func writeFiles(t *testing.T, files map[string]string) {
	for name, content := range files {
		check(t, errors.Join(os.MkdirAll(filepath.Dir(name), 0o755), os.WriteFile(name, []byte(content), 0o644)))
	}
}

func open(t *testing.T, o Options, specs ...string) *Set {
	t.Helper()
	o.Specs = specs
	s, err := Open(t.Context(), o)
	check(t, err)
	t.Cleanup(s.Close)
	return s
}

func scoresOf(t *testing.T, s *Set, step int, batch []Completion) string {
	t.Helper()
	values, err := s.Score(t.Context(), step, batch)
	check(t, err)
	return fmt.Sprint(values)
}

func TestInvalidSpecs(t *testing.T) {
	for spec, want := range map[string]string{
		"Skywork/Skywork-Reward-V2": "looks like a model, and reward models are not supported",
		"./reward-model":            "looks like a model",
		"s3://bucket/r.py:f":        "remote code are not supported",
		"anwser":                    "unknown reward .* use answer, json",
		"python":                    "unknown reward",
		"json:strict":               "unknown reward",
		"dir/r.py":                  "as in dir/r.py:FUNCTION",
		"r.py:f()":                  "as in r.py:FUNCTION",
		"absent.py:f":               "absent.py: no such file",
		"pattern":                   "expected a regular expression",
		"pattern:(?=a)":             "without lookaround",
		"length:-1":                 "expected the number of tokens",
		"length:10":                 `never applies.*max_completion_length \(10\)`,
	} {
		_, err := Open(t.Context(), Options{Specs: []string{spec}, MaxCompletionLength: 10})
		wantError(t, err, "^train.grpo.rewards: .*"+want)
	}
}

func TestNamesAreUniqueAndSafe(t *testing.T) {
	got := Names([]string{"pattern:a,b", "pattern:r.py:f", "a.py:f_2", "a.py:f", "b.py:f", "a.py:judge.größe"})
	if want := "pattern pattern_2 f_2 f f_3 judge.gr__e"; strings.Join(got, " ") != want {
		t.Errorf("got %q, want %s", got, want)
	}
}

func TestBuiltinsWithoutPython(t *testing.T) {
	t.Setenv("PATH", "")
	batch := []Completion{
		{Text: `{"a": "</think>"}`, IDs: make([]int32, 1), Correct: new(true)},
		{Text: "hm</think>\n```json\n[1]\n```", IDs: make([]int32, 8), Correct: new(false)},
		{Text: "42", IDs: make([]int32, 9)},
		{Text: `{"a": 1} and`, IDs: make([]int32, 10)},
	}
	for spec, want := range map[string]string{
		"answer":        "[[1 0 NaN NaN]]",
		"json":          "[[1 1 0 0]]",
		`pattern:\d`:    "[[0 1 1 1]]",
		`pattern:^\d+$`: "[[0 0 1 0]]",
		"length":        "[[0 0 -0.5 -1]]",
		"length:0":      "[[-0.1 -0.8 -0.9 -1]]",
	} {
		if got := scoresOf(t, open(t, Options{MaxCompletionLength: 10}, spec), 0, batch); got != want {
			t.Errorf("%s: got %s, want %s", spec, got, want)
		}
	}
}

func TestJSONRewardIgnoresOpenThinkBlock(t *testing.T) {
	const prompt = "<|im_start|>assistant\n<think>\n"
	batch := []Completion{{Rendered: prompt, Text: "[1]"}, {Rendered: prompt, Text: "hm</think>[1]"}, {Rendered: prompt + "</think>\n", Text: "[1]"}}
	if got, want := scoresOf(t, open(t, Options{}, "json"), 0, batch), "[[0 1 1]]"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestPatternSeesThinkTagOfPrompt(t *testing.T) {
	const prompt = "<|im_start|>assistant\n"
	batch := []Completion{
		{Rendered: prompt + "<think>\n", Text: "hm</think>1"},
		{Rendered: prompt + "<think>\n", Text: "hm"},
		{Rendered: prompt, Text: "hm</think>1"},
		{Rendered: prompt, Text: "<think>hm</think>1"},
	}
	if got, want := scoresOf(t, open(t, Options{}, `pattern:(?s)^<think>.*</think>\d`), 0, batch), "[[1 0 0 1]]"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestMissingPython(t *testing.T) {
	t.Chdir(t.TempDir())
	t.Setenv("PATH", "")
	writeFiles(t, map[string]string{"r.py": "f = len"})
	_, err := Open(t.Context(), Options{Specs: []string{"r.py:f"}})
	wantError(t, err, "r.py:f needs python3 on the PATH of every node")
}
