package cluster

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/backend"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/cluster/submit"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/train"
	"github.com/gofsdp/gofsdp/launcher"
	"github.com/gofsdp/gofsdp/runner"
)

// Networks that a part can request.
const (
	anyNetwork = "any"
	efaNetwork = "efa"
	tcpNetwork = "tcp"
)

// forceTCP keeps NCCL off EFA.
var forceTCP = map[string]string{"NCCL_NET": "Socket", "NCCL_NET_PLUGIN": "none", "FI_PROVIDER": "tcp"}

// tunedTCP gives NCCL 16 sockets per connection, because EC2 limits the bandwidth of each flow.
var tunedTCP = map[string]string{"NCCL_SOCKET_NTHREADS": "4", "NCCL_NSOCKS_PERTHREAD": "4"}

// netChannelsVariable sets the channels of a shift across nodes. NCCL's default is one per network adapter.
const netChannelsVariable = "NCCL_NCHANNELS_PER_NET_PEER"

// withTwoNetChannels returns a copy of env that gives NCCL two channels per remote peer, to compare the pipeline's
// transfers with those under NCCL's default. It fails if the user has set that number.
func withTwoNetChannels(env map[string]string) (map[string]string, error) {
	if _, ok := env[netChannelsVariable]; ok {
		return nil, exit.User(errors.New("--env sets " + netChannelsVariable + ", so there is no default to compare with"))
	}
	merged := map[string]string{netChannelsVariable: "2"}
	maps.Copy(merged, env)
	return merged, nil
}

// overTCP returns a job's environment for a run over TCP. It keeps the job's own tuning.
func overTCP(env map[string]string) map[string]string {
	merged := maps.Clone(tunedTCP)
	maps.Copy(merged, env)
	maps.Copy(merged, forceTCP)
	return merged
}

const (
	minDeadline       = 30 * time.Second
	collectiveTimeout = 5 * time.Minute
)

// partsFor lists the parts in the order in which each round runs them.
func partsFor(s config.Scaling) []part {
	parts := []part{{Program: ratesProgram, Network: anyNetwork}}
	if s.Nodes > 1 && s.Device != backend.CPU {
		parts = append(parts, part{Program: shiftsProgram, Network: anyNetwork})
	}
	for _, program := range []string{gofsdpProgram, pytorchProgram} {
		efa, other := part{Program: program, Network: efaNetwork}, part{Program: program, Network: tcpNetwork}
		switch {
		case s.Nodes == 1:
			efa.Skipped, other.Network = "one node uses no network", anyNetwork
		case s.Device == backend.CPU || s.Device == backend.Sim && program == pytorchProgram:
			efa.Skipped = "its ranks run on CPUs, which communicate over TCP"
		}
		parts = append(parts, efa, other)
	}
	return parts
}

// driver runs the parts from the Ray head.
type driver struct {
	Spec
	cluster *submit.Cluster
	dir     string // holds each part's logs
	profile string // the file with the measured rates, once they exist
	out     io.Writer
}

func runDriver(ctx context.Context, out io.Writer) error {
	cluster, err := submit.OpenCluster(ctx, "")
	if err != nil {
		return err
	}
	d := driver{cluster: cluster, dir: filepath.Join(submit.StorageRoot, "bench", cluster.JobID()), out: out}
	if err := readJSON(specFile, &d.Spec); err != nil {
		return err
	}
	cfg, _, err := d.load()
	if err != nil {
		return exit.User(err)
	}
	fmt.Fprintf(out, "logs: %s on the head; exported weights are deleted after each run\n", d.dir)
	r := results{
		Format: 1, Workload: describeWorkload(cfg), TokensPerStep: cfg.Train.Batch * cfg.Data.SequenceLength,
		Simulated: cfg.Scaling.Device == backend.Sim, Parts: partsFor(cfg.Scaling),
	}
	return r.collect(ctx, d.Rounds, d.runPart, out)
}

// collect runs the parts in turns, and logs the results after each. A part that cannot
// run is left out of later rounds.
func (r *results) collect(ctx context.Context, rounds int, run func(context.Context, part) (sample, error), out io.Writer) error {
	for round := range rounds {
		for i := range r.Parts {
			p := &r.Parts[i]
			if p.problem() != "" || isProbe(p.Program) && round > 0 {
				continue
			}
			fmt.Fprintf(out, "\n== round %d of %d: %s\n", round+1, rounds, p.name())
			s, err := run(ctx, *p)
			switch code := exit.Code(ctx, err); {
			case ctx.Err() != nil:
				return context.Cause(ctx)
			case err == nil:
				p.Rounds = append(p.Rounds, s)
			case code == exit.NoResources: // all parts need the same nodes
				return err
			case round == 0 && exit.Cause(code, err) == exit.CauseRequiredNetwork:
				p.Skipped = oneLine(err)
				for j := i + 1; j < len(r.Parts); j++ {
					if r.Parts[j].Network == efaNetwork {
						r.Parts[j].Skipped = "EFA is unavailable"
					}
				}
			case code == exit.Usage && round == 0:
				p.Skipped = oneLine(err)
			default:
				p.Error = oneLine(err)
			}
			if err != nil {
				fmt.Fprintln(out, p.problem())
			}
			data, err := json.Marshal(r)
			if err != nil {
				return err
			}
			fmt.Fprintf(out, "%s%s\n", resultsPrefix, data)
		}
	}
	return nil
}

func (d *driver) runPart(ctx context.Context, p part) (sample, error) {
	name, require := fmt.Sprintf("%s-%s-%d", p.Program, p.Network, len(p.Rounds)+1), anyNetwork
	if p.Network == efaNetwork {
		require = efaNetwork
	}
	overrides := []string{"model=" + modelDir, "run.storage_path=" + d.dir, "run.name=" + name, "scaling.nccl.require=" + require}
	if d.profile != "" {
		overrides = append(overrides, "scaling.hardware="+d.profile)
	}
	cfg, binding, err := d.load(overrides...)
	if err != nil {
		return sample{}, err
	}
	agent := roleArgs("agent")
	if p.Program == gofsdpProgram {
		agent = []string{"agent"}
	}
	placer := d.cluster.Placer(cfg, agent...)
	placer.ID += "-" + name
	if p.Network == tcpNetwork {
		placer.RuntimeEnv.EnvVars = overTCP(placer.RuntimeEnv.EnvVars)
	}
	if p.Program == shiftsProgram {
		if placer.RuntimeEnv.EnvVars, err = withTwoNetChannels(placer.RuntimeEnv.EnvVars); err != nil {
			return sample{}, err
		}
	}
	if p.Program == gofsdpProgram {
		return timeTraining(ctx, cfg, runner.Options{Placer: placer, Binding: binding, Stdout: d.out, Stderr: d.out})
	}
	s, err := d.launch(ctx, task{Program: p.Program, Python: d.Python, Config: *cfg}, launcher.Job{Cluster: placer})
	if err == nil && s.Profile != nil {
		d.profile, err = saveProfile(s.Profile, d.dir)
	}
	return s, err
}

// timeTraining times an ordinary run, and deletes its export.
func timeTraining(ctx context.Context, cfg *config.Config, o runner.Options) (sample, error) {
	timer := &stepTimer{warmup: warmupSteps(cfg)}
	o.Reporter = timer
	result, err := runner.Train(ctx, *cfg, o)
	if result.Dir != "" {
		err = errors.Join(err, os.RemoveAll(record.At(result.Dir).ModelDir()))
	}
	if err != nil {
		return sample{}, err
	}
	return sample{
		Transport: fmt.Sprint(result.Record.Figures.Transport), StepSeconds: timer.seconds,
		Setup: fmt.Sprintf("%v on %s", result.Record.Strategy, cfg.Scaling.Device),
	}, nil
}

// stepTimer is a train.Reporter that keeps the step times after the warm-up.
type stepTimer struct {
	warmup  int
	seconds []float64
}

func (t *stepTimer) Step(s record.StepReport) error {
	if s.Step > t.warmup {
		t.seconds = append(t.seconds, s.Seconds)
	}
	return nil
}

func (*stepTimer) Evaluated(int, train.Evaluation) error { return nil }

// launch runs a task on all ranks and returns the sample that rank 0 reports. job supplies the placer.
func (d *driver) launch(ctx context.Context, t task, job launcher.Job) (s sample, err error) {
	var report string
	job.Settings = t.Run.Processes
	job.Run = t.Run.Name
	job.Dir = filepath.Join(d.dir, t.Run.Name)
	job.Nodes = t.Scaling.Nodes
	job.Ranks = t.Scaling.Workers / t.Scaling.Nodes
	job.Stdout = d.out
	job.Stderr = d.out
	job.OnReport = func(_ int, _, text string) { report = text }
	job.Deadline = max(job.Deadline, minDeadline)
	if job.Config, err = json.Marshal(t); err != nil {
		return s, err
	}
	if err := os.MkdirAll(job.Dir, 0o777); err != nil {
		return s, err
	}
	switch outcome, err := launcher.Run(ctx, job); {
	case err != nil:
		return s, err
	case outcome.Code != 0:
		return s, exit.New(outcome.Code, outcome.Cause, outcome.Reason)
	}
	err = json.Unmarshal([]byte(report), &s)
	return s, err
}

func oneLine(err error) string { return strings.ReplaceAll(exit.Plain(err.Error()), "\n", "; ") }

func readJSON(file string, value any) error {
	data, err := os.ReadFile(file)
	if err != nil {
		return err
	}
	return json.Unmarshal(data, value)
}
