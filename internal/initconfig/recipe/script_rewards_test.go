package recipe_test

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// openAIPackage stands in for the package openai.
const openAIPackage = `import os

class AsyncOpenAI:
    def __init__(self, *, api_key=None, base_url=None, max_retries=2, default_headers=None):
        self.api_key, self.max_retries, self.default_headers = api_key, max_retries, default_headers
        self.base_url = base_url or os.getenv("OPENAI_BASE_URL")

timeout = 600

def configure():
    pass

class AsyncAzureOpenAI(AsyncOpenAI):
    pass
`

// enterRewardScripts is enterScripts with credentials in the environment, openai, and the Hub's model test/tiny in the cache.
func enterRewardScripts(t *testing.T) {
	testtier.Full(t)
	enterScripts(t, "latest")
	for name, value := range map[string]string{
		"JUDGE_API_KEY": "planted0123456789abcdef", "AZURE_OPENAI_APIKEY": "planted1-azure", "PGPASSWORD": "planted",
		"DB_PASSWORD": "planted2 p@ss", "DATABASE_URL": "postgres://me:planted3456@db/scores", "gemini": "planted-colab",
		"GEMINI_API_KEYS": "planted4abcdefgh,planted5abcdefgh", "ANSWER_KEY": "solution", "EXPORTED": "2",
	} {
		t.Setenv(name, value)
	}
	packages := filepath.Join(t.TempDir(), "site-packages")
	writeFile(t, filepath.Join(packages, "openai.py"), openAIPackage)
	t.Setenv("PYTHONPATH", packages+":"+os.Getenv("PYTHONPATH"))
	repository, commit := filepath.Join(t.TempDir(), "models--test--tiny"), strings.Repeat("a", 40)
	t.Setenv("HF_HUB_CACHE", filepath.Dir(repository))
	writeFile(t, filepath.Join(repository, "refs/main"), commit)
	must(t, os.CopyFS(filepath.Join(repository, "snapshots", commit), os.DirFS("Qwen2.5-tiny")))
}

func TestScriptRewardsKeepTheirState(t *testing.T) {
	enterRewardScripts(t)
	got, err := importScript(t, "STRICT=1 python reward_state.py")
	must(t, err)
	wantImport(t, got, nil, "they read EXPORTED from the environment", "they read JUDGE_AUTH from the environment",
		"the run does not call openai.configure, as reward_state.py:")
	wantNoSecret(t, got)

	writeFile(t, "google/colab.py", "from os import environ as userdata\n")
	want := run(t, exec.CommandContext(t.Context(), "env", "STRICT=1", "python", "reward_state.py", "--scores"))
	must(t, os.RemoveAll("google"))
	must(t, os.Unsetenv("ANSWER_KEY")) // it is no secret, so the file has its value
	written, err := os.ReadFile("run-rewards.py")
	must(t, err)
	names := strings.ReplaceAll(strings.Join(got.Train.GRPO.Rewards, ", "), "run-rewards.py:", "")
	program := fmt.Sprintf("%s\nimport helpers as h, json\nprint(json.dumps(h.scores([%s])))", written, names)
	output, err := exec.CommandContext(t.Context(), "python", "-c", program).CombinedOutput()
	if err == nil || !strings.Contains(string(output), "RuntimeError: the rewards need the environment variable JUDGE_AUTH") {
		t.Errorf("want an error that names the missing secret, got: %s", output)
	}
	t.Setenv("JUDGE_AUTH", "planted7123456789abcdef")
	if scores := run(t, exec.CommandContext(t.Context(), "python", "-c", program)); !slices.Equal(scores, want) {
		t.Errorf("the scores are\n%s, and the script's\n%s; the file:\n%s", scores, want, written)
	}
}

func TestScriptRewardsThatCannotBeCarriedAreRefused(t *testing.T) {
	enterRewardScripts(t)
	settings := filepath.Join(t.TempDir(), "judge.json")
	writeFile(t, settings, `{"password": "Made-Up#Orchard71!"}`)
	t.Setenv("SETTINGS", settings)
	_, refusal := wantRefusals(t, "reward_refused.py")
	text := fmt.Sprint(refusal)
	for _, want := range []string{
		"KEYS holds a credential", "BASIC holds a credential", "QUOTED holds a credential", "PASSWORD holds a credential",
		"LOGIN holds a credential", "ACCOUNT holds a credential", "LITERAL holds a credential", "AZURE is a AsyncAzureOpenAI",
		"BYTES holds a credential", "the class Color", "whose tokens or code the script has changed", "it imports grader", "--reward",
	} {
		if !strings.Contains(text, want) || strings.Contains(text, "planted") {
			t.Errorf("want %q and no credential, got: %s", want, text)
		}
	}
}
