package submit

import (
	"context"
	"maps"
	"net"
	"os"
	"path/filepath"
	"syscall"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/record/provenance"
	"github.com/gofsdp/gofsdp/internal/storage/store"
	"github.com/gofsdp/gofsdp/ray"
	"github.com/gofsdp/gofsdp/runner"
)

// Launch trains on the Ray cluster in which this process is a job's entrypoint.
// An empty address means that cluster's dashboard on its default port. Launch
// adapts cfg to the cluster in place, so that o.Binding records the values used.
func Launch(ctx context.Context, address string, cfg *config.Config, o runner.Options) (err error) {
	c, err := OpenCluster(ctx, address)
	if err != nil {
		return err
	}
	if c.job.RuntimeEnv, err = withPackages(c.job.RuntimeEnv, agentPackages(c.job.RuntimeEnv, cfg)); err != nil {
		return exit.User(err)
	}
	placer, done, err := offerLargeInputs(ctx, c.Placer(cfg, "agent"))
	if err != nil {
		return err
	}
	defer func() { done(err == nil) }()
	o.Placer = placer
	if !filepath.IsAbs(cfg.Run.StoragePath) && !store.IsURI(cfg.Run.StoragePath) {
		cfg.Run.StoragePath = filepath.Join(StorageRoot, cfg.Run.StoragePath)
	}
	o.Ray = &record.Ray{
		Version:    record.ValueOf(c.client.Version(ctx)),
		JobID:      c.JobID(),
		RuntimeEnv: provenance.RuntimeEnv(os.Getenv(jobConfigVariable)),
	}
	result, err := runner.Train(ctx, *cfg, o)
	if result.Dir == "" {
		return withEarlierFailure(ctx, cfg.Run, err)
	}
	printLocation(o.Stdout, result.Dir, result.SharedStorage, !result.Record.Resumable)
	return err
}

// Cluster is the Ray cluster in which this process is a job's entrypoint.
type Cluster struct {
	job          currentJob
	client       *ray.Client
	program, dir string
}

// OpenCluster connects to the dashboard; see Launch for the address.
func OpenCluster(ctx context.Context, address string) (*Cluster, error) {
	job, err := readCurrentJob()
	if err != nil {
		return nil, err
	}
	client, err := job.connect(ctx, address)
	if err != nil {
		return nil, err
	}
	if err := checkTokenEnforced(ctx, client); err != nil {
		return nil, err
	}
	program, err := os.Executable()
	if err != nil {
		return nil, err
	}
	dir, err := syscall.Getwd() // like program, and unlike os.Getwd, free of symbolic links
	if err != nil {
		return nil, err
	}
	return &Cluster{job, client, program, dir}, nil
}

// JobID returns the submission ID of this process's job.
func (c *Cluster) JobID() string { return c.job.Metadata.ID }

// Placer returns a new placer whose agents run this program with agentArgs. Unless
// cfg has an address for the launcher, Placer sets it.
func (c *Cluster) Placer(cfg *config.Config, agentArgs ...string) *ray.Placer {
	if p := &cfg.Run.Processes; p.Listen == "" && p.Advertise == "" && p.Interface == "" {
		p.Advertise = nodeIP()
	}
	env := c.job.RuntimeEnv
	env.EnvVars = map[string]string{}
	maps.Copy(env.EnvVars, c.job.RuntimeEnv.EnvVars)
	return &ray.Placer{
		Client: c.client, ID: c.JobID(),
		Entrypoint: c.job.entrypoint(c.program, c.dir, agentArgs...), RuntimeEnv: env,
		Device: cfg.Scaling.Device, CPUsPerRank: cfg.Scaling.Threads,
	}
}

// nodeIP returns this node's address on Ray's network, or "" if it is unknown.
func nodeIP() string {
	conn, err := net.Dial("udp", os.Getenv("RAY_ADDRESS")) // selects a route and sends nothing
	if err != nil {
		return ""
	}
	defer conn.Close()
	return conn.LocalAddr().(*net.UDPAddr).IP.String()
}
