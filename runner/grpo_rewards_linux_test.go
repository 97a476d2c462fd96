package runner

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/eval/verdict"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

func TestRunStopsWhenItsRewardGivesNoMoreScores(t *testing.T) {
	testtier.Long(t)
	configure := grpoConfigs(t, "train.eval_every=0", "train.export_best=false")
	for condition, want := range map[string]string{
		"step >= 3":     "step 5: .* None for all replies of the last 8 groups",
		"True":          "step 6: .* None for all replies of the last 24 groups",
		"step == 3":     "",
		"step % 2 == 0": "",
	} {
		_, _, err := trainWithOutput(t, configure(writeReward(t, t.TempDir(), "if "+condition+": return [None] * len(line)")))
		if (err == nil) != (want == "") {
			t.Errorf("%s: got the error %v, want %q", condition, err, want)
		} else if err != nil {
			wantMatch(t, err.Error(), want)
		}
	}
}

func TestGainOfARewardThatCountsItsCallsIsNoLearning(t *testing.T) {
	testtier.Long(t)
	dir := t.TempDir()
	configure := grpoConfigs(t, "data.holdout=0.4", "train.lr=0.1", "train.export_best=false", "scaling.num_workers=2",
		writeReward(t, dir, "calls = next(evaluations); return [calls + random.random() / 100 for _ in line]"))
	r, out, err := trainWithOutput(t, configure())
	must(t, err)
	wantMatch(t, out, `the first replies, scored again, changed by \+\d+\.0000`)
	run := storedRecord(t, r)
	replies := run.GRPO.Exported.Replies
	replies.Digest, replies.SampleRewards = "", nil // as if all had changed
	if f := verdict.JudgeReward(run, ""); f.Kind == verdict.Better || !strings.Contains(f.Evidence, "Replies that did not change gained") {
		t.Errorf("got %+v", f)
	}
}

func TestRewardThatCountsItsCallsIsRescoredBesideAnEnvironment(t *testing.T) {
	testtier.Long(t)
	dir := t.TempDir()
	environment := writeEnvironment(t, dir, "from random import random\n")
	writeFile(t, filepath.Join(dir, "r.py"), `import itertools
calls = itertools.count()
def schedule(completions, **_): return [float(next(calls) > 1)] * len(completions)
def state(environments, **_): return [e.get_reward() for e in environments]
`)
	rewards := fmt.Sprintf("train.grpo.rewards=[%s/r.py:schedule, %[1]s/r.py:state]", dir)
	r := mustTrain(t, grpoConfigs(t, environment, rewards, "train.grpo.reward_weights=[2, 1]", "train.steps=2", "train.eval_first=true")())
	if got := r.Record.GRPO.RescoredChange; got != 2 {
		t.Errorf("the first replies gained %v, want 2", got)
	}
}

func TestInfinitiesChangeTheRewardsFingerprint(t *testing.T) {
	testtier.Long(t)
	dir := t.TempDir()
	path := filepath.Join(dir, "rows.jsonl")
	configure := grpoConfigs(t, "data.path="+path, "train.steps=1", writeReward(t, dir, "pass"))
	var fingerprints []string
	for _, line := range []string{"null", "Infinity"} { // earlier releases read both as None
		rows := ""
		for i := range 12 {
			rows += fmt.Sprintf(`{"prompt": "q%d", "line": %s}`+"\n", i, line)
		}
		writeFile(t, path, rows)
		fingerprints = append(fingerprints, mustTrain(t, configure()).Record.GRPO.Fingerprint)
	}
	if fingerprints[0] == fingerprints[1] {
		t.Error("a resumed run would compare its rewards with those that got None")
	}
}

func TestResumeComparesTheFilesThatARewardHasOpened(t *testing.T) {
	testtier.Long(t)
	dir := t.TempDir()
	for _, name := range []string{"words.txt", "cache.txt", "plugin.py"} {
		writeFile(t, filepath.Join(dir, name), "x = 1\n")
	}
	configure := grpoConfigs(t, writeReward(t, dir, `here = os.path.dirname(__file__)
    if step == 2: open(here + "/words.txt").read(); __import__("plug" + "in"); open(here + "/cache.txt").read()
    if step == 3: open(here + "/cache.txt", "a").write("more")`))
	from := "run.checkpoint.resume_from=" + interruptAt(t, configure(), 5).Dir
	writeFile(t, filepath.Join(dir, "cache.txt"), "other")
	mustTrain(t, configure(from))
	for _, name := range []string{"words.txt", "plugin.py"} {
		writeFile(t, filepath.Join(dir, name), "x = 2\n")
		_, _, err := trainWithOutput(t, configure(from))
		wantError(t, err, exit.Usage, name+`", which their code reads, has changed`)
	}
	if allowed := mustTrain(t, configure(from, "run.checkpoint.allow_changes=train.grpo.rewards")); allowed.Record.GRPO.Before.Step != 5 {
		t.Errorf("the rewards are compared with step %d, want 5", allowed.Record.GRPO.Before.Step)
	}
}
