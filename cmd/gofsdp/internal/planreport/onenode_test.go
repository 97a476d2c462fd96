package planreport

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
