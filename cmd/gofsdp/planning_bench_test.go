package main

import (
	"encoding/json"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"testing"
)

var (
	planningBinary    = flag.String("binary", "gofsdp", "the gofsdp that the benchmarks measure")
	planningBaseline  = flag.String("baseline", "", "absolute path of an earlier gofsdp to compare with")
	planningTokenizer = flag.String("tokenizer", "", "absolute path of a real tokenizer.json for BenchmarkInitAndPlan")
)

// commandCPULimit stops a command of the benchmark, which then counts as that many seconds.
const commandCPULimit = 60

// planningCost is what init and plan took for one job.
type planningCost struct {
	initSeconds, planSeconds float64 // of CPU time
	peakMiB                  float64
	step                     float64 // predicted for the chosen plan; 0 if plan was stopped
}

func (c planningCost) seconds() float64 { return c.initSeconds + c.planSeconds }

// BenchmarkInitAndPlan measures the CPU time and the memory of init and then plan, from an empty token cache,
// for LoRA jobs on 2 × 4 L4 GPUs. Run it with -benchtime=1x.
func BenchmarkInitAndPlan(b *testing.B) {
	if *planningTokenizer == "" {
		b.Skip("needs -tokenizer; see internal/planner/README.md")
	}
	tokenizer, err := os.ReadFile(*planningTokenizer)
	mustSucceed(b, err)
	files, random := manualReader{t: b, dir: b.TempDir()}, rand.New(rand.NewPCG(1, 1))
	for _, size := range []string{"4B", "9B", "27B"} {
		writeHubModel(manualReader{t: b, dir: filepath.Join(files.dir, size)}, manualModels()["Qwen/Qwen3.5-"+size])
		files.write(size+"/tokenizer.json", string(tokenizer))
	}
	files.write("chats.jsonl", repeatRows(5000, rowWriter{random, 450, 0.4}.chat))
	files.write("prompts.jsonl", repeatRows(7500, rowWriter{random, 60, 0.4}.question))
	files.write("shop.py", shopEnvironment)
	for _, job := range [][2]string{
		{"9B", "--model 9B --data chats.jsonl"},
		{"27B", "--model 27B --data chats.jsonl"},
		{"4B-GRPO", "--model 4B --data prompts.jsonl --reward answer"},
		{"4B-environment", "--model 4B --data prompts.jsonl --environment shop.py:Shop"},
		{"27B-GRPO", "--model 27B --data prompts.jsonl --reward answer"},
	} {
		b.Run(job[0], func(b *testing.B) {
			report := func(prefix string, c planningCost) {
				b.ReportMetric(c.initSeconds, prefix+"init-cpu-s")
				b.ReportMetric(c.planSeconds, prefix+"plan-cpu-s")
				b.ReportMetric(c.peakMiB, prefix+"peak-MiB")
				b.ReportMetric(c.step, prefix+"predicted-s/step")
			}
			now := initAndPlan(b, *planningBinary, files.dir, job[1])
			report("", now)
			if *planningBaseline != "" {
				before := initAndPlan(b, *planningBaseline, files.dir, job[1])
				report("baseline-", before)
				b.ReportMetric(before.seconds()/now.seconds(), "speedup")
			}
		})
	}
}

func initAndPlan(b *testing.B, binary, dir, flags string) (c planningCost) {
	env := append(os.Environ(), "XDG_CACHE_HOME="+b.TempDir(), "HOME="+b.TempDir())
	run := func(args string) (out []byte, seconds float64) {
		script := fmt.Sprintf(`ulimit -t %d; exec "$0" "$@"`, commandCPULimit)
		command := exec.Command("sh", slices.Concat([]string{"-c", script, binary}, strings.Fields(args))...)
		command.Dir, command.Env = dir, env
		out, err := command.Output()
		state := command.ProcessState
		if state == nil || state.Exited() && err != nil {
			b.Fatalf("%s %s: %v", binary, args, err)
		}
		c.peakMiB = max(c.peakMiB, peakMiB(state))
		return out, min((state.UserTime() + state.SystemTime()).Seconds(), commandCPULimit)
	}
	_, c.initSeconds = run("init run.yaml --force --lora " + flags) // it writes the file before it searches
	out, seconds := run("plan run.yaml --json --hardware g6.12xlarge --ranks 8 --nodes 2")
	c.planSeconds = seconds
	var plan struct {
		Predicted []struct {
			Selected bool
			Step     float64 `json:"step_seconds"`
		}
	}
	_ = json.Unmarshal(out, &plan) // a stopped command prints nothing
	for _, p := range plan.Predicted {
		if p.Selected {
			c.step = p.Step
		}
	}
	return c
}

func peakMiB(state *os.ProcessState) float64 {
	peak := float64(state.SysUsage().(*syscall.Rusage).Maxrss) / 1024
	if runtime.GOOS == "darwin" { // it counts bytes
		peak /= 1024
	}
	return peak
}
