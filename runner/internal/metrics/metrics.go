// Package metrics serves the state of a run to Prometheus. A value that has not been
// measured is absent, not zero.
package metrics

import (
	"net"
	"net/http"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/gofsdp/gofsdp/internal/record"
)

// State is a snapshot of a run.
type State struct {
	Run, Phase, Device, Transport string
	Ranks, Restarts               int

	Steps, Tokens int64             // under this launcher, including steps repeated after a restart
	Step          record.StepReport // the latest
	StepEnded     time.Time
	EvalLoss      record.Value[float64]
	EvalMetrics   record.Metrics // the objective's own
	RankStats     []record.RankStats
}

// Server serves /metrics. Scrapes and updates never wait for each other.
type Server struct {
	URL   string
	http  http.Server
	state atomic.Pointer[State]
}

// Listen starts a server on a TCP address.
func Listen(address string) (*Server, error) {
	listener, err := net.Listen("tcp", address)
	if err != nil {
		return nil, err
	}
	s := &Server{URL: "http://" + listener.Addr().String() + "/metrics"}
	registry := prometheus.NewRegistry()
	registry.MustRegister(prometheus.CollectorFunc(s.collect))
	mux := http.NewServeMux()
	mux.Handle("GET /metrics", promhttp.HandlerFor(registry, promhttp.HandlerOpts{}))
	s.http.Handler = mux
	s.http.ReadTimeout = time.Minute
	s.http.WriteTimeout = time.Minute
	go s.http.Serve(listener)
	return s, nil
}

// Update publishes a state. The caller must not modify its RankStats afterwards.
func (s *Server) Update(state State) { s.state.Store(&state) }

// Close stops the server.
func (s *Server) Close() error { return s.http.Close() }

func (s *Server) collect(out chan<- prometheus.Metric) {
	state := s.state.Load()
	if state == nil {
		return
	}
	emit := func(name, help string, value float64, labels prometheus.Labels) {
		kind := prometheus.GaugeValue
		if strings.HasSuffix(name, "_total") {
			kind = prometheus.CounterValue
		}
		desc := prometheus.NewDesc("gofsdp_"+name, help, []string{"run"}, labels)
		out <- prometheus.MustNewConstMetric(desc, kind, value, strings.ToValidUTF8(state.Run, "?"))
	}
	emit("run_info", "Device and transport of the run.", 1, prometheus.Labels{"device": state.Device, "transport": state.Transport})
	emit("phase", "The current phase.", 1, prometheus.Labels{"phase": state.Phase})
	emit("ranks", "World size of the current attempt.", float64(state.Ranks), nil)
	emit("restarts_total", "Restarts and resumes of the run.", float64(state.Restarts), nil)
	emit("steps_total", "Optimizer steps under this launcher.", float64(state.Steps), nil)
	emit("tokens_total", "Tokens trained on under this launcher.", float64(state.Tokens), nil)
	if step := state.Step; step.Step > 0 {
		emit("step", "The last completed step.", float64(step.Step), nil)
		emit("planned_steps", "Steps of the full run.", float64(step.Steps), nil)
		emit("loss", "Training loss in nats per token or, with DPO, per pair.", step.Loss, nil)
		emit("gradient_norm", "Global gradient norm before clipping.", step.Norm, nil)
		emit("learning_rate", "Learning rate of the last step.", step.LR, nil)
		emit("last_step_duration_seconds", "Wall time of the last step.", step.Seconds, nil)
		emit("last_step_timestamp_seconds", "Unix time of the last step's end.", float64(state.StepEnded.UnixMilli())/1e3, nil)
	}
	if loss, ok := state.EvalLoss.Get(); ok {
		emit("eval_loss", "Latest held-out loss in nats per token or, with DPO, per pair.", loss, nil)
	}
	for prefix, metrics := range map[string]record.Metrics{"": state.Step.Metrics, "eval_": state.EvalMetrics} {
		for name, value := range metrics {
			emit(prefix+strings.NewReplacer("/", "_", ".", ":").Replace(name), "Latest "+prefix+name+" of the objective.", value, nil)
		}
	}
	for _, r := range state.RankStats {
		rank := prometheus.Labels{"rank": strconv.Itoa(r.Rank)}
		if seconds, ok := r.ComputeSeconds.Get(); ok {
			emit("rank_compute_seconds", "Mean kernel time per step, excluding collectives.", seconds, rank)
			emit("rank_compute_flops", "Mean training FLOPs of the steps in rank_compute_seconds.", r.ComputeFLOPs, rank)
		}
		if n, ok := r.HostMemory.Measured.Get(); ok {
			emit("rank_host_memory_peak_bytes", "Peak resident set size.", float64(n), rank)
		}
		if n, ok := r.GPUMemory.Measured.Get(); ok {
			emit("rank_gpu_memory_peak_bytes", "Peak memory in use on the rank's GPU.", float64(n), rank)
		}
	}
}
