package submit

import (
	"context"
	"net"
	"os"
	"path/filepath"
	"syscall"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/provenance"
	"github.com/gofsdp/gofsdp/internal/store"
	"github.com/gofsdp/gofsdp/ray"
	"github.com/gofsdp/gofsdp/record"
	"github.com/gofsdp/gofsdp/runner"
)

// Launch trains on the Ray cluster in which this process is a job's entrypoint.
// An empty address means that cluster's dashboard on its default port. Launch
// adapts cfg to the cluster in place, so that o.Binding records the values used.
func Launch(ctx context.Context, address string, cfg *config.Config, o runner.Options) error {
	job, err := readCurrentJob()
	if err != nil {
		return err
	}
	client, err := job.connect(ctx, address)
	if err != nil {
		return err
	}
	program, err := os.Executable()
	if err != nil {
		return err
	}
	dir, err := syscall.Getwd() // like program, and unlike os.Getwd, free of symbolic links
	if err != nil {
		return err
	}
	o.Placer = &ray.Placer{
		Client: client, ID: job.Metadata.ID,
		Entrypoint: job.agentEntrypoint(program, dir), RuntimeEnv: job.RuntimeEnv,
		Device: cfg.Scaling.Device, CPUsPerRank: cfg.Scaling.Threads,
	}
	if !filepath.IsAbs(cfg.Run.StoragePath) && !store.IsURI(cfg.Run.StoragePath) {
		cfg.Run.StoragePath = filepath.Join(StorageRoot, cfg.Run.StoragePath)
	}
	if p := &cfg.Run.Processes; p.Listen == "" && p.Advertise == "" && p.Interface == "" {
		p.Advertise = nodeIP()
	}
	o.Ray = &record.Ray{Version: record.ValueOf(client.Version(ctx)), JobID: job.Metadata.ID, RuntimeEnv: provenance.RuntimeEnv(os.Getenv(jobConfigVariable))}
	result, err := runner.Train(ctx, *cfg, o)
	if result.Dir == "" {
		return withEarlierFailure(ctx, cfg.Run, err)
	}
	printLocation(o.Stdout, result.Dir, result.SharedStorage)
	return err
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
