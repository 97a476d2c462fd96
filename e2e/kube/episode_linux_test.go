package kube

import (
	"testing"

	"github.com/gofsdp/gofsdp/internal/testutil/hubmodel"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// episodeFunction trains an agent's own loop on eight simulated GPUs, and evaluates the fetched adapter with it.
func (s *suite) episodeFunction(t *testing.T) {
	testtier.Full(t)
	const home = "cd ~/episode\n"
	dir := s.laptop.Path("/root/episode")
	check(t, hubmodel.WriteForGPU(dir+"/base", "qwen3"))
	writeFile(t, dir+"/scoring.py", "def score(reply): return sum(reply['content'].encode()) % 5\n")
	writeFile(t, dir+"/agent.py", `from scoring import score

async def play(row, model):
    first = (await model.chat(model.messages))["choices"][0]["message"]
    last = await model.chat([*model.messages, first, {"role": "user", "content": "More"}])
    return score(last["choices"][0]["message"])
`)
	log := s.start(t, home+`printf '{"prompt": "%s?"}\n' {1..24} >rows.jsonl
		gofsdp init episode.yaml --model ./base --data rows.jsonl --lora --episode agent.py:play --set train.steps=2 \
			--set train.grpo.num_generations=2 --set train.grpo.max_prompt_length=124 --set train.grpo.max_completion_length=4
		gofsdp deploy run episode.yaml --name episode --set scaling.device=sim`+simulatedEFA).wait(t, 0)
	expect(t, log, `8 ranks`, `step 2/2 +reward \d`, `efa \(simulated\)`, `deleted RayJob`)
	s.awaitNoPods(t, "episode")
	expect(t, s.run(t, home+"gofsdp eval runs/*/adapter rows.jsonl --episode agent.py:play --set data.allow=leaked_rows"),
		`mean reward over 24 episodes`)
}
