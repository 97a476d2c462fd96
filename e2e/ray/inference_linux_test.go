package e2e

import (
	"encoding/json"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// inferenceOnSimulatedGPUs trains, and then runs the jobs of eval --task and generate --input on several ranks.
// Their replies and log-probabilities must be one CPU's.
func (s *suite) inferenceOnSimulatedGPUs(t *testing.T) {
	testtier.Full(t) // package train compares them without a cluster
	s.submit(t, "qwen.yaml", simBinary, "--ranks=4", "--set=train.steps=8", "--set=train.lr=5e-3").expect(t, 0)
	model := s.client.Path("/root/project/tuned")
	check(t, os.CopyFS(model, os.DirFS(s.head.Path(runDir(t)+"/model"))))
	t.Cleanup(func() { check(t, os.RemoveAll(model)) }) // later jobs would upload it

	words := strings.Fields("You may copy the Work or any part of this License to others")
	var rows strings.Builder
	for i, word := range words[1:] {
		fmt.Fprintf(&rows, `{"prompt": %q, "completion": %q}`+"\n", words[i], " "+word)
	}
	writeFile(t, s.client, "/root/project/words.jsonl", rows.String())
	for _, job := range []struct{ name, flags, onCPU string }{
		{"Task", "--set=train.inference=task", "eval tuned words.jsonl --task --replies ../cpu.jsonl"},
		{"Greedy", "--set=scaling.sharding.strategy=no_shard", "generate tuned --input words.jsonl -n 6 --temperature 0 >../cpu.jsonl"},
		{
			"TopPInPipeline", "--ranks=2 --set=scaling.sharding.strategy=pipeline --set=train.sample.temperature=0.8 --set=train.sample.top_p=0.9 --set=train.seed=5",
			"generate tuned --input words.jsonl -n 6 --top-p 0.9 --seed 5 >../cpu.jsonl",
		},
	} {
		t.Run(job.name, func(t *testing.T) {
			s.submit(t, "replies.yaml", append(strings.Fields(job.flags), simBinary)...).expect(t, 0)
			start(t, s.client.Command("sh", "-ec", "cd project; /opt/gofsdp/gofsdp "+job.onCPU)).expect(t, 0)
			got, want := readReplies(t, s.head.Path(runDir(t)+"/replies.jsonl")), readReplies(t, s.client.Path("/root/cpu.jsonl"))
			if diff := cmp.Diff(want, got, cmpopts.EquateApprox(0, 1e-3)); diff != "" || len(got) != len(words)-1 || got[0]["logprob"] == nil {
				t.Errorf("got %v; -CPU +GPUs:\n%s", got, diff)
			}
			t.Log(got)
		})
	}
}

func readReplies(t *testing.T, path string) (replies []map[string]any) {
	for line := range strings.Lines(readFile(t, path)) {
		var reply map[string]any
		check(t, json.Unmarshal([]byte(line), &reply))
		replies = append(replies, reply)
	}
	return replies
}
