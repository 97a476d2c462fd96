package grpo

import (
	"os"
	"strings"
	"testing"

	"github.com/tidwall/gjson"

	"github.com/gofsdp/gofsdp/internal/data"
)

func TestFindBytesNamesOnlyWhatTheCodeReads(t *testing.T) {
	for row, want := range map[string]string{
		`{"id": 1, "tests": ["a", "<binary>"]}`:      "tests",
		`{"extra_info": {"tests": "<binary>"}}`:      "tests",
		`{"extra_info": {"cache": "<binary>"}}`:      "",
		`{"image": {"bytes": "<binary>"}, "id": 1}`:  "",
		`{"tests": "a <binary> tree", "other": "x"}`: "",
	} {
		if got := findBytes("", gjson.Parse(row), []string{"tests", "extra_info", "image", "bytes"}); got != want {
			t.Errorf("%s: got %q, want %q", row, got, want)
		}
	}
}

func TestFixedArgumentExemptsAColumnOfBytes(t *testing.T) {
	t.Chdir(t.TempDir())
	if err := os.WriteFile("r.py", []byte(`def f(completions, **_): return judge(completions)["data"]`), 0o666); err != nil {
		t.Fatal(err)
	}
	s := Settings{Rewards: []string{"r.py:f"}}
	prompts := []*data.Prompt{{Question: data.Question{Row: `{"data": "<binary>"}`}}}
	const advice = `{"data": null}`
	if err := s.CheckBytes(prompts); err == nil || !strings.Contains(err.Error(), advice) {
		t.Errorf("got %v, want the advice %s", err, advice)
	}
	s.RewardArguments = advice
	if err := s.CheckBytes(prompts); err != nil {
		t.Error(err)
	}
}
