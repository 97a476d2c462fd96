package runner

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/report/mlflow"
)

// mlflowServer is a real MLflow server on loopback.
type mlflowServer struct {
	venv, dir, address string
	cmd                *exec.Cmd
}

// useMLflow replaces the user's MLflow settings.
func useMLflow(t testing.TB, uri string) {
	for _, v := range os.Environ() {
		if name, _, _ := strings.Cut(v, "="); strings.HasPrefix(name, "MLFLOW_") {
			t.Setenv(name, "")
			os.Unsetenv(name)
		}
	}
	for name, value := range map[string]string{
		"TRACKING_URI": uri, "DISABLE_TELEMETRY": "true", "MODEL_CATALOG_URI": "", "SERVER_ENABLE_JOB_EXECUTION": "false",
	} {
		t.Setenv("MLFLOW_"+name, value)
	}
}

func startMLflow(t testing.TB) *mlflowServer {
	s := &mlflowServer{venv: os.Getenv("GOFSDP_MLFLOW_VENV"), dir: t.TempDir()}
	if s.venv == "" {
		t.Skip("needs MLflow: run make test-mlflow")
	}
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s.address = listener.Addr().String()
	listener.Close()
	useMLflow(t, "http://"+s.address)
	t.Cleanup(s.kill)
	s.start(t)
	return s
}

func (s *mlflowServer) start(t testing.TB) {
	_, port, _ := net.SplitHostPort(s.address)
	s.cmd = exec.Command(s.venv+"/bin/mlflow", "server", "--host=127.0.0.1", "--port="+port, "--workers=1",
		"--backend-store-uri=sqlite:///mlflow.db", "--artifacts-destination=artifacts")
	s.cmd.Dir = s.dir
	s.cmd.Stderr = t.Output()
	s.cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	if err := s.cmd.Start(); err != nil {
		t.Fatal(err)
	}
	awaitMLflow(t, "the server", func() bool { return s.post("experiments/search", `{"max_results": 1}`) != "" })
}

func (s *mlflowServer) kill() {
	if s.cmd.Process != nil && s.cmd.ProcessState == nil {
		syscall.Kill(-s.cmd.Process.Pid, syscall.SIGKILL)
		s.cmd.Wait()
	}
}

// post returns the reply of a successful call, or "".
func (s *mlflowServer) post(method, request string) string {
	response, err := http.Post("http://"+s.address+"/api/2.0/mlflow/"+method, "application/json", strings.NewReader(request))
	if err != nil {
		return ""
	}
	defer response.Body.Close()
	var reply bytes.Buffer
	if response.StatusCode == http.StatusOK {
		reply.ReadFrom(response.Body)
	}
	return reply.String()
}

func awaitMLflow(t testing.TB, what string, done func() bool) {
	t.Helper()
	for start := time.Now(); !done(); time.Sleep(100 * time.Millisecond) {
		if time.Since(start) > 5*time.Minute {
			t.Fatalf("timed out waiting for %s", what)
		}
	}
}

type trackedRun struct {
	Name, Status        string
	Params, Tags, Files map[string]string
	Metrics             map[string][]string // STEP:VALUE
}

// read returns an experiment's runs as MLflow's client sees them.
func (s *mlflowServer) read(t *testing.T, experiment string) (runs []trackedRun) {
	cmd := exec.Command(s.venv+"/bin/python", "../tools/mlflow/read.py", experiment)
	cmd.Stderr = t.Output()
	out, err := cmd.Output()
	must(t, err)
	must(t, json.Unmarshal(out, &runs))
	return runs
}

// lossReporter keeps the losses in the form of trackedRun.Metrics.
type lossReporter struct {
	onStep
	losses []string
}

func (r *lossReporter) Step(s record.StepReport) error {
	r.losses = append(r.losses, fmt.Sprintf("%d:%.6g", s.Step, s.Loss))
	return r.onStep.Step(s)
}

// signalWriter closes written at the first write.
type signalWriter struct {
	bytes.Buffer
	written chan struct{}
}

func (w *signalWriter) Write(p []byte) (int, error) {
	if w.Len() == 0 {
		close(w.written)
	}
	return w.Buffer.Write(p)
}

func TestMLflowServer(t *testing.T) {
	server, inputs := startMLflow(t), newInputs(t)
	const experiment, password = "fine tunes & more", "a-secret-password"
	t.Setenv("MLFLOW_EXPERIMENT_NAME", experiment)
	t.Setenv("MLFLOW_TRACKING_USERNAME", "user")
	t.Setenv("MLFLOW_TRACKING_PASSWORD", password)
	t.Setenv("GOFSDP_IMAGE", "registry.example/train:1")
	logged := func(filter string) func() bool {
		return func() bool {
			return strings.Contains(server.post("runs/search", fmt.Sprintf(`{"experiment_ids": ["1"], "filter": %q}`, filter)), "run_id")
		}
	}

	// The server is killed after step 2 and is back at step 6. The run is interrupted at
	// step 8, and resumed with another setting.
	cfg := testConfig(t, inputs, "run.mlflow=true", "train.steps=12", "train.eval_every=5", "run.note=it's "+password)
	ctx, interrupt := context.WithCancelCause(t.Context())
	defer interrupt(nil)
	stderr := &signalWriter{written: make(chan struct{})}
	reporter := &lossReporter{onStep: func(step int) error {
		switch step {
		case 2:
			awaitMLflow(t, "step 2", logged("metrics.tokens = 128 and attributes.status = 'RUNNING'"))
			server.kill()
		case 4:
			<-stderr.written
		case 6:
			server.start(t)
			awaitMLflow(t, "step 6", logged("metrics.tokens = 384"))
		case 8:
			interrupt(exit.Signal(syscall.SIGINT))
		}
		return nil
	}}
	_, err := Train(ctx, cfg, Options{Stderr: stderr, Reporter: reporter})
	if got := stderr.String(); exit.Code(ctx, err) != exit.Interrupted || strings.Count(got, "training continues") != 1 {
		t.Fatalf("want an interruption and one warning, got %v and:\n%s", err, got)
	}
	if strings.Contains(stderr.String(), "--mlflow") { // a slow machine may miss the short timeout
		_, err = mlflow.Upload(t.Context(), filepath.Join(cfg.Run.StoragePath, "test"))
		must(t, err)
	}
	awaitMLflow(t, "the status", logged("attributes.status = 'KILLED'"))
	cfg.Train.EvalEvery = 11
	var stdout bytes.Buffer
	result, err := Train(t.Context(), cfg, Options{Stdout: &stdout, Reporter: reporter})
	must(t, err)

	// A run of the first release is uploaded twice.
	for range 2 {
		_, err = mlflow.Upload(t.Context(), "../internal/report/testdata/released")
		must(t, err)
	}

	mustTrain(t, grpoConfigs(t)("run.mlflow=true"))

	runs := server.read(t, experiment)
	if len(runs) != 3 {
		t.Fatalf("got %d runs, want the released, the resumed and the GRPO run", len(runs))
	}
	released := runs[0]
	run := runs[1]
	grpo := runs[2].Metrics
	digest, _ := result.Record.Model.ConfigDigest.Get()
	steps := strings.Count(readFile(t, "../internal/report/testdata/released/progress.csv"), "\n") - 1 - len(released.Metrics["eval_loss"])
	for what, c := range map[string][2]any{
		"name":            {run.Name, "test"},
		"status":          {run.Status, "FINISHED"},
		"losses":          {run.Metrics["loss"], reporter.losses},
		"evaluations":     {len(run.Metrics["eval_loss"]), 3},
		"rewards":         {[]int{len(grpo["reward"]), len(grpo["rewards/pattern/mean"]), len(grpo["eval_reward"]), len(grpo["final/held_out_reward"])}, []int{6, 6, 4, 1}},
		"final steps":     {slices.Contains(run.Metrics["final/steps"], "12:12"), true},
		"param":           {run.Params["train.eval_every"], "5"},
		"changed setting": {run.Tags["changed.train.eval_every"], "11"},
		"model":           {run.Tags["model.config_digest"], digest},
		"image":           {strings.Contains(fmt.Sprint(run.Tags), "registry.example/train:1"), true},
		"outcome":         {run.Tags["outcome.state"] + run.Tags["outcome.reason"], "succeeded"},
		"run.json":        {run.Files["run.json"] == readFile(t, result.Dir, "run.json"), true},
		"report.html":     {run.Files["report.html"] == readFile(t, result.Dir, "report.html"), true},
		"password":        {strings.Contains(fmt.Sprint(run, &stdout, stderr), password), false},
		"link":            {strings.Contains(stdout.String(), "mlflow: http://"+server.address+"/#/experiments/1/runs/"), true},
		"released status": {released.Status, "FINISHED"},
		"released losses": {len(released.Metrics["loss"]), steps},
	} {
		if fmt.Sprint(c[0]) != fmt.Sprint(c[1]) {
			t.Errorf("%s: got %v, want %v", what, c[0], c[1])
		}
	}
}

func TestRejectedTrackingStopsBeforeTraining(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusUnauthorized) }))
	defer server.Close()
	useMLflow(t, server.URL)
	cfg := testConfig(t, newInputs(t), "run.mlflow=true")
	_, err := Train(t.Context(), cfg, Options{})
	wantError(t, err, exit.Usage, `run.mlflow: MLflow at http://127\S+: HTTP 401; check MLFLOW_TRACKING_USERNAME`)
	if entries, _ := os.ReadDir(cfg.Run.StoragePath); len(entries) > 0 {
		t.Errorf("the run left %v", entries)
	}
}

// BenchmarkMLflowOverhead alternates runs of the quickstart with and without tracking, and
// reports the median ratio of their step times. The server shares the machine.
func BenchmarkMLflowOverhead(b *testing.B) {
	startMLflow(b)
	seconds := func(tracked bool) float64 {
		var cfg config.Config
		binding := config.Bind(&cfg)
		binding.LoadFile("../cmd/gofsdp/quickstart.yaml")
		for _, s := range []string{"train.steps=100", "train.baseline=none", "run.storage_path=" + b.TempDir(), fmt.Sprint("run.mlflow=", tracked)} {
			binding.Set(s)
		}
		result, err := Train(b.Context(), cfg, Options{Binding: binding})
		if err != nil {
			b.Fatal(err)
		}
		total, _ := result.Record.Figures.Seconds.Get()
		return total
	}
	var ratios []float64
	for b.Loop() {
		ratios = append(ratios, seconds(true)/seconds(false))
	}
	b.Logf("step time with tracking over that without, by round: %.3f", ratios)
	slices.Sort(ratios)
	b.ReportMetric(ratios[len(ratios)/2], "tracked/untracked")
}
