package serving

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// agentSource rewards a checksum of what an agent would parse, so that any difference between two servers shows.
const agentSource = `import json, sys, types, urllib.request, zlib

def play(row, model):
    body = json.dumps({"model": model.name, "messages": [{"role": "user", "content": row["thing"]}], "stop": ["!"]}).encode()
    headers = {"Authorization": "Bearer " + model.api_key, "Content-Type": "application/json"}
    response = urllib.request.urlopen(urllib.request.Request(model.base_url + "/chat/completions", body, headers))
    message = json.load(response)["choices"][0]["message"]
    seen = [message["content"], (message.get("reasoning_content") or "").strip()]
    sys.stderr.write(f"seen {json.dumps(seen)}\n")
    return zlib.crc32(json.dumps(seen).encode()) % 1000

if __name__ == "__main__":
    model = types.SimpleNamespace(base_url=sys.argv[1], api_key="none", name="tuned")
    rewards = [play(json.loads(row), model) for row in open(sys.argv[2])]
    print(f"{sum(rewards) / len(rewards):.4f}", end="")
`

func TestAgentGetsItsRewardFromLlamaServer(t *testing.T) {
	testtier.Full(t)
	for name, c := range map[string]struct {
		model  base
		thinks bool
	}{"opens_its_block": {qwen3, true}, "prompt_opens_it": {qwen35, true}, "thinking_off": {qwen3, false}} {
		t.Run(name, func(t *testing.T) {
			var rows []string
			var tasks string
			for i, thing := range things {
				draft := ""
				if c.thinks {
					draft = "Not " + colors[(i+1)%4]
				}
				rows = append(rows, fmt.Sprintf(`{"messages": [{"role": "user", "content": %q}, `+
					`{"role": "assistant", "reasoning_content": %q, "content": "%s! Done"}]}`, thing, draft, colors[i]))
				tasks += fmt.Sprintf("{\"thing\": %q}\n", thing)
			}
			warm := train(t, c.model, 150, rows, rows)
			warm.write("agent.py", agentSource)
			warm.write("tasks.jsonl", tasks)
			for _, separate := range []bool{true, false} {
				warm.write("agent.yaml", fmt.Sprintf(`model: ./model
data: {path: [tasks.jsonl], holdout: 0, sequence_length: 128}
train:
  {objective: grpo, steps: 1, lr: 1e-6, export: bf16, grpo: {episode: "agent.py:play", prompts_per_step: 2, num_generations: 2,
  max_completion_length: 24, enable_thinking: %t, separate_reasoning: %t}}
scaling: {threads: 1}
run: {name: "%[2]t"}
`, c.thinks, separate))
				warm.run("gofsdp train agent.yaml")
				f := warm
				f.dir = filepath.Join(warm.dir, "runs", fmt.Sprint(separate))
				local := f.run("gofsdp eval model ../../tasks.jsonl --episode ../../agent.py:play --threads 1 --set data.allow=leaked_rows 2>&1")
				f.linkConverter()
				f.run(f.block("GGUF"))
				stop := f.serve(f.block("llama-server"), llamaURL)
				served := f.run("python ../../agent.py " + llamaURL + " ../../tasks.jsonl 2>seen.txt")
				if !strings.Contains(local, "episodes: "+served) || strings.Contains(local, `seen ["`+colors[0]) != (separate || !c.thinks) {
					t.Errorf("separate_reasoning: %t: the server gives %s for\n%s\neval:\n%s", separate, served, f.read("seen.txt"), local)
				}
				if example := f.request(llamaURL); strings.Contains(example, "Done") || !strings.Contains(f.block("Request"), `stop=["!"]`) {
					t.Errorf("the example request printed %q", example)
				}
				stop()
			}
		})
	}
}
