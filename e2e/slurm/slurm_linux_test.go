package slurm

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/testutil/hubmodel"
)

const jobTimeout = 20 * time.Minute

// writeConfig writes rows, the model ./small, and init's run.yaml.
func (c cluster) writeConfig(initFlags string) {
	var rows strings.Builder
	for i := range 32 {
		fmt.Fprintf(&rows, `{"messages": [{"role": "user", "content": "%d?"}, {"role": "assistant", "content": %q}]}`+"\n", i, []string{"even", "odd"}[i%2])
	}
	c.write("rows.jsonl", rows.String())
	c.check(hubmodel.WriteForGPU(c.path("small"), "qwen2"))
	c.Log(c.run("gofsdp init run.yaml --data rows.jsonl " + initFlags))
}

// checkRequeue submits the guide's script twice, and requeues one job after its second step.
func (c cluster) checkRequeue(device string) {
	submit := func(name string) string {
		return c.run("sbatch --parsable --job-name=" + name + " train.sbatch --set scaling.device=" + device)
	}
	steps := func() int { return strings.Count(c.read("runs/requeued/progress.csv"), "\n") - 1 }
	job := submit("requeued")
	c.await("the first steps", jobTimeout, func() bool { return steps() > 2 || c.hasCompleted(job) })
	c.run("scontrol requeue " + job)
	c.await("the requeued job", jobTimeout, func() bool { return c.hasCompleted(job) })
	c.Log(c.read("slurm-" + job + ".out"))

	var run record.Run
	c.check(json.Unmarshal([]byte(c.read("runs/requeued/run.json")), &run))
	if a := run.Attempts; len(a) != 2 || a[1].ResumedStep == 0 || a[1].ResumedStep >= steps()-1 || a[1].Ranks != 2 {
		c.Fatalf("want two ranks that resume in mid-run, got the attempts %+v", a)
	}
	job = submit("undisturbed")
	c.await("the undisturbed job", jobTimeout, func() bool { return c.hasCompleted(job) })
	c.run("cmp runs/{requeued,undisturbed}/model/model.safetensors")
}

func TestSlurmRequeueKeepsWeightsOnCPUs(t *testing.T) {
	c := newCluster(t)
	c.writeConfig("--model ./smollm2")
	c.checkRequeue("cpu")
	c.run("! cmp {runs/requeued/model,smollm2}/model.safetensors")
}

func TestSlurmRequeueKeepsWeightsOnSimulatedGPUs(t *testing.T) {
	c := newCluster(t)
	// Generation is slow on the simulator.
	c.writeConfig("--model ./small --set train.steps=16 --set train.drift=false --set train.sample.held_out=0 --set train.task.held_out=false")
	c.checkRequeue("sim")
}

func TestSlurmTimeLimitSavesCheckpoint(t *testing.T) {
	c := newCluster(t)
	c.writeConfig("--model ./small --set train.steps=1000000 --set train.drift=false --set train.patience=0")
	job := c.run("sbatch --parsable --job-name=limited train.sbatch --set scaling.device=cpu")
	c.await("the first steps", jobTimeout, func() bool { return c.read("runs/limited/progress.csv") != "" || c.hasCompleted(job) })
	c.run("scontrol update TimeLimit=5 JobId=" + job) // in minutes, so the script's signal is due
	c.await("the job's end", jobTimeout, func() bool { return c.run("squeue --noheader") == "" })
	c.run("grep SIGUSR1 runs/limited/run.json; ls -d runs/limited/checkpoint_*")
}

func TestSlurmSeveralTasksAreRefused(t *testing.T) {
	c := newCluster(t)
	c.writeConfig("--model ./small --set train.steps=1 --set train.drift=false")
	c.run("srun --ntasks=1 gofsdp train run.yaml")
	out := c.run("srun --ntasks=2 gofsdp train run.yaml || echo status $?")
	if !strings.Contains(out, "srun started 2 processes") || !strings.HasSuffix(out, "status 2") {
		t.Errorf("two tasks were not refused:\n%s", out)
	}
}
