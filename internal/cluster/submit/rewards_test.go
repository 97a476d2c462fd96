package submit

import (
	"fmt"
	"maps"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

func enterRewardProject(t *testing.T) {
	enterProject(t)
	writeFile(t, "w/r.py", []byte("open('imported', 'w')\nimport only_on_the_cluster, helper\ndef f(completions): ...\ng = f"))
	writeFile(t, "w/helper.py", nil)
	writeFile(t, "w/typo.py", []byte("\ndef f(:"))
}

func TestUploadHasRewardsAndTheirModules(t *testing.T) {
	enterRewardProject(t)
	r := request(t, "train.objective=grpo train.grpo.rewards=answer,r.py:f,r.py:g,/fsx/r.py:h train.grpo.reward_files=images/,hw.json")
	selectInputs(&r)
	_, files, err := r.prepare()
	if err != nil {
		t.Fatal(err)
	}
	got := slices.DeleteFunc(slices.Sorted(maps.Keys(files.Below("."))), func(name string) bool { return strings.Contains(name, "gofsdp") })
	if want := "helper.py hw.json images/a.png r.py rows.jsonl"; strings.Join(got, " ") != want {
		t.Errorf("uploaded %q, want %q", got, want)
	}
	if _, err := os.Stat("imported"); err == nil {
		t.Error("the client ran the reward's file")
	}
}

func TestUploadHasToolsAndTheirModules(t *testing.T) {
	enterRewardProject(t)
	writeFile(t, "w/shop.py", []byte("import prices\nclass Shop: ..."))
	writeFile(t, "w/prices.py", nil)
	r := request(t, "train.objective=grpo train.grpo.tools=r.py:f train.grpo.environment_factory=shop.py:Shop train.grpo.reward_packages=only-on-the-cluster")
	var warnings strings.Builder
	selectInputs(&r)
	r.Warn = &warnings
	_, files, err := r.prepare()
	if err != nil {
		t.Fatal(err)
	}
	got := slices.DeleteFunc(slices.Sorted(maps.Keys(files.Below("."))), func(name string) bool { return strings.Contains(name, "gofsdp") })
	want := "helper.py prices.py r.py rows.jsonl shop.py"
	if strings.Join(got, " ") != want || strings.Contains(warnings.String(), "train.grpo") {
		t.Errorf("uploaded %q, want %q; warnings: %s", got, want, &warnings)
	}
}

func TestCheckOfRewards(t *testing.T) {
	testtier.Long(t)
	enterRewardProject(t)
	writeFile(t, "w/a-1-py3-none-any.whl", []byte("truncated"))
	cases := map[string]string{
		"absent.py:f":                          "error: train.grpo.rewards: absent.py does not exist in",
		"r.py:f,r.py:h":                        "error: train.grpo.rewards: cannot load r.py:h: r.py does not define h",
		"../r.py:f":                            "error: train.grpo.rewards: ../r.py is not in the upload",
		"r.py:f --exclude=*.py":                "error: train.grpo.rewards: r.py is not in the upload",
		"r.py:f train.grpo.reward_files=a.txt": "error: train.grpo.reward_files: a.txt does not exist in",
		"r.py:f --exclude=helper.py":           "such as helper.py\nwarning: train.grpo: r.py imports only_on_the_cluster",
		"r.py:f":                               "or add your own module to train.grpo.reward_files\nerror: <nil>",

		"json train.grpo.tools=r.py:f,r.py:h":                "error: train.grpo.tools: cannot load r.py:h: r.py does not define h",
		"json train.grpo.environment_factory=absent.py:Shop": "error: train.grpo.environment_factory: absent.py does not exist in",
		"json train.grpo.environment_factory=r.py:f":         "r.py imports only_on_the_cluster",

		"r.py:f train.grpo.reward_packages=" + testWheel:         "error: train.grpo.reward_packages: " + testWheel + " does not exist in",
		"r.py:f train.grpo.reward_packages=a-1-py3-none-any.whl": "error: train.grpo.reward_packages: cannot read w/a-1-py3-none-any.whl as a wheel",
	}
	if _, err := exec.LookPath("python3"); err == nil {
		cases["typo.py:f"] = "the job fails unless the cluster's Python accepts the file\nerror: <nil>"
	}
	for words, want := range cases {
		var got strings.Builder
		r := request(t, "train.objective=grpo train.grpo.rewards="+words)
		r.Warn = &got
		fmt.Fprint(&got, "error: ", r.Check())
		if !strings.Contains(got.String(), want) {
			t.Errorf("%s: got %q, want %q", words, &got, want)
		}
	}
}

func TestFilesThatRewardsNameMustBeUploaded(t *testing.T) {
	enterProject(t)
	writeFile(t, "w/code/r.py", []byte("# 'rows.txt'\nPRICES = HERE / 'tables' / 'prices.json'\ndef f(completions): ..."))
	writeFile(t, "w/code/tables/prices.json", []byte("{}"))
	writeFile(t, "w/rows.txt", nil)
	for words, stops := range map[string]bool{
		"": true, "train.grpo.reward_files=code/tables": false, "--exclude=./code/tables/prices.json": false,
	} {
		r := request(t, "train.objective=grpo train.grpo.rewards=code/r.py:f "+words)
		selectInputs(&r)
		_, _, err := r.prepare()
		if stops != (err != nil) || stops && !strings.Contains(err.Error(), "names code/tables/prices.json") {
			t.Errorf("%q: got %v", words, err)
		}
	}
}
