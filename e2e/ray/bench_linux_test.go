package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/gofsdp/gofsdp/ray"
)

// BenchmarkSubmitToFirstStep alternates gofsdp and Ray Train on one warm cluster.
// Each trains the tiny model with one rank on each of two nodes, and is timed until
// the client sees the first step in the job's log. Ray Train's scripts are already
// on the nodes and are submitted over HTTP, so it pays for neither an upload nor
// Ray's command line.
func BenchmarkSubmitToFirstStep(b *testing.B) {
	c := startCluster(b, "RAY_enable_worker_prestart=1", "PYTHONPATH=/peers") // prestart is Ray's default
	c.writeProject(b)
	for _, node := range append(c.workers, c.head) {
		for _, script := range []string{"ray_job.py", "tiny.py"} {
			writeFile(b, node, "/peers/"+script, readFile(b, "../../bench/peers/"+script))
		}
	}
	c.timeSubmit(b)
	c.timeRayTrain(b)
	var uploaded, cached, peer []float64
	for b.Loop() {
		writeFile(b, c.client, "/root/project/round", fmt.Sprint(len(peer))) // forces a new upload
		uploaded = append(uploaded, c.timeSubmit(b))
		cached = append(cached, c.timeSubmit(b))
		peer = append(peer, c.timeRayTrain(b))
	}
	b.Logf("seconds: gofsdp with upload %.1f, without %.1f, Ray Train %.1f", uploaded, cached, peer)
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(median(uploaded), "gofsdp-s")
	b.ReportMetric(median(cached), "gofsdp-no-upload-s")
	b.ReportMetric(median(peer), "raytrain-s")
	b.ReportMetric(median(uploaded)/median(peer), "gofsdp/raytrain")
}

func median(values []float64) float64 { return slices.Sorted(slices.Values(values))[len(values)/2] }

// settleTime lets Ray replace the worker processes that the previous job used.
const settleTime = 5 * time.Second

func (c *cluster) timeSubmit(b *testing.B) float64 {
	time.Sleep(settleTime)
	began := time.Now()
	run := c.gofsdp(b, "submit", "project/random.yaml", "--working-dir=project")
	defer run.expect(b, 0)
	run.await(b, firstStep)
	return time.Since(began).Seconds()
}

func (c *cluster) timeRayTrain(b *testing.B) float64 {
	time.Sleep(settleTime)
	began := time.Now()
	id := fmt.Sprint("raytrain-", began.Unix())
	check(b, c.api.Submit(b.Context(), ray.JobSpec{ID: id, Entrypoint: "python /peers/ray_job.py"}))
	run := c.gofsdp(b, "job", "logs", "--follow", id)
	defer run.expect(b, 0)
	run.await(b, "first step done")
	return time.Since(began).Seconds()
}

// BenchmarkLauncherMemory reports the launcher's peak resident memory over a run
// whose export streams through it to the head's disk. It needs 16 GB of memory.
func BenchmarkLauncherMemory(b *testing.B) {
	c := startCluster(b)
	c.writeProject(b)
	for _, model := range []string{"tiny", "qwen2.5-0.5b"} {
		b.Run(model, func(b *testing.B) {
			run := c.submit(b, "qwen.yaml", "--ranks=2", "--set=model="+model, "--set=scaling.device=cpu", "--set=scaling.threads=1", "--set=train.steps=1", "--set=train.batch=2")
			run.await(b, "reserving")
			launcher := findProcesses(c.head, jobID(b), "launch")[0]
			var peakKiB float64
			for ; !run.exited(); time.Sleep(10 * time.Millisecond) {
				if _, value, ok := strings.Cut(c.head.ProcFile(launcher.PID, "status"), "VmHWM:"); ok {
					fmt.Sscan(value, &peakKiB)
				}
			}
			run.expect(b, 0)
			var exported int64
			files, _ := filepath.Glob(c.head.Path(runDir(b) + "/model/*"))
			for _, file := range files {
				info, err := os.Stat(file)
				check(b, err)
				exported += info.Size()
			}
			b.ReportMetric(0, "ns/op")
			b.ReportMetric(peakKiB*1024/1e6, "launcher-MB")
			b.ReportMetric(float64(exported)/1e6, "export-MB")
		})
	}
}
