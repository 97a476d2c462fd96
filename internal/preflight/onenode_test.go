package preflight

import (
	"math"
	"strings"
	"testing"
)

func TestOneNodeIsAdvisedForShortJobs(t *testing.T) {
	plan := func(settings string) *Report {
		return planLoRA(t, strings.Fields("model=qwen2.5-0.5b scaling.sharding.strategy=shard_optimizer "+settings)...)
	}
	advised := plan("train.steps=100").estimate()
	if advised.OneNode == nil || !strings.HasSuffix(advised.OneNodeNote(), "use --ranks 4 --nodes 1") {
		t.Fatalf("a short job got the advice %+v", advised.OneNode)
	}
	followed := plan("train.steps=100 scaling.num_workers=4 scaling.nodes=1").estimate()
	if followed.OneNode != nil || math.Abs(followed.Seconds-advised.OneNode.Seconds) > 1 {
		t.Errorf("one node takes %g s and gets the advice %+v; it was predicted to take %g s", followed.Seconds, followed.OneNode, advised.OneNode.Seconds)
	}
	for _, settings := range []string{"train.steps=100000", "train.steps=100 scaling.sharding.mesh=2x4"} {
		if got := plan(settings).oneNode; got != nil {
			t.Errorf("%s: got the advice %+v", settings, got)
		}
	}
}

func TestOneNodeIsAdvisedIfRanksGetNoPrompt(t *testing.T) {
	r := planLoRA(t, strings.Fields("model=qwen2.5-0.5b scaling.sharding.strategy=shard_optimizer train.steps=100000 train.batch=8 "+
		"data.path=absent.jsonl train.objective=grpo train.grpo.rewards=json train.grpo.prompts_per_step=1 train.grpo.num_generations=2")...)
	var notes strings.Builder
	r.writeRunSize(&notes)
	if r.oneNode == nil || !strings.Contains(notes.String(), "only 1 of 8 ranks get a prompt") {
		t.Errorf("got the advice %+v and %q", r.oneNode, &notes)
	}
}
