// Package workload connects run configs to package deploy, which must not know training
// code. It works offline and probes no hardware, so a config renders the same everywhere.
package workload

import (
	"fmt"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/data"
	"github.com/gofsdp/gofsdp/deploy"
	"github.com/gofsdp/gofsdp/internal/autoplan"
	"github.com/gofsdp/gofsdp/internal/backend"
	"github.com/gofsdp/gofsdp/internal/hardware"
	"github.com/gofsdp/gofsdp/internal/snapshot"
	"github.com/gofsdp/gofsdp/model"
)

// The published example's cluster.
const (
	defaultNodes = 2
	gpusPerNode  = 4
)

// Render completes a config for a cluster and renders its RayJob. b is bound to cfg.
func Render(cfg *config.Config, b *config.Binding, o deploy.Options) (deploy.Manifest, error) {
	if slices.Contains(cfg.Data.Path, data.GoSource) && o.Image == "" && o.RayCluster == "" {
		return deploy.Manifest{}, fmt.Errorf("data.path: %s needs Go, which the image does not have; use your own files, %s or random", data.GoSource, data.Stories)
	}
	if o.VolumeClaim != "" {
		b.SetBy("--volume-claim", "run.storage_path="+o.StoragePath(cfg.Run.StoragePath))
	}
	w, err := forCluster(cfg, b)
	if err != nil {
		return deploy.Manifest{}, err
	}
	if name := o.RunName(w); name != w.RunName {
		b.SetBy("deploy default", "run.name="+name)
		w.RunName, w.Config = name, marshal(b)
	}
	return deploy.Render(w, o)
}

// ForManifest describes a config as it would run under a manifest: with Render's default
// cluster size if the manifest was rendered, and as written otherwise.
func ForManifest(manifest []byte, cfg *config.Config, b *config.Binding) (deploy.Workload, error) {
	if embedsConfig.Match(manifest) {
		return forCluster(cfg, b)
	}
	return describe(cfg, b)
}

var embedsConfig = regexp.MustCompile(`gofsdp-config"?:|env:GOFSDP_CONFIG`)

// forCluster describes a config, after filling in the published example's cluster where
// it leaves ranks or nodes unset. b is bound to cfg.
func forCluster(cfg *config.Config, b *config.Binding) (deploy.Workload, error) {
	sources := b.Sources()
	unset := func(key string) bool { return sources[key] == config.Source{} }
	set := func(key string, value int) { b.SetBy("deploy default", fmt.Sprintf("%s=%d", key, value)) }
	const ranks, nodes = "scaling.num_workers", "scaling.nodes"
	if unset(ranks) && unset(nodes) {
		set(ranks, defaultNodes*gpusPerNode)
	}
	if unset(nodes) {
		perNode := gpusPerNode
		for cfg.Scaling.Workers%perNode != 0 {
			perNode--
		}
		set(nodes, cfg.Scaling.Workers/perNode)
	}
	w, err := describe(cfg, b)
	if err != nil && unset(ranks) && strings.HasPrefix(err.Error(), "train.batch") {
		err = fmt.Errorf("%w (the default for a RayJob); change the batch or set %s", err, ranks)
	}
	return w, err
}

// Parse describes a config that is embedded in a manifest.
func Parse(text []byte) (deploy.Workload, error) {
	var cfg config.Config
	b := config.Bind(&cfg)
	b.Load("config", text)
	return describe(&cfg, b)
}

func describe(cfg *config.Config, b *config.Binding) (deploy.Workload, error) {
	if err := b.Check(); err != nil {
		return deploy.Workload{}, err
	}
	s := cfg.Scaling
	w := deploy.Workload{
		Config:        marshal(b),
		Nodes:         s.Nodes,
		RanksPerNode:  s.Workers / s.Nodes,
		GPU:           s.Device != "cpu",
		RequireEFA:    s.NCCL.Require == "efa",
		StoragePath:   deploy.Options{}.StoragePath(cfg.Run.StoragePath),
		MetricsListen: cfg.Run.Metrics.Listen,
		RelativePaths: relativePaths(cfg),
		RunName:       cfg.Run.Name,
		Checkpoints:   cfg.Run.Checkpoint.Every != "off",
	}
	shape, known, err := modelShape(cfg.Model)
	if !known {
		return w, err
	}
	// A run adapts to its GPUs' memory, whereas CPU pods are sized to the run.
	free := autoplan.Free(*cfg, b.Sources())
	if !w.GPU {
		free = 0
	}
	plan, err := autoplan.SmallestPlan(*cfg, free, shape)
	if err != nil {
		return w, err
	}
	w.CheckpointBytes = snapshot.BytesPerParameter * shape.NumParams()
	w.GPUMemory, w.HostMemory = backend.RankMemory(s, plan, w.GPU)
	return w, nil
}

// modelShape returns a model's architecture if that needs no download. It is no error if
// the model may exist only on the Hub or in the pods.
func modelShape(name string) (shape model.Config, known bool, err error) {
	source, err := model.Resolve(name)
	if err == nil {
		return source.Config, true, nil
	}
	if isDir(name) || !strings.Contains(name, "/") {
		return shape, false, err
	}
	// The built-in shapes are named after their Hub models.
	repository, _, _ := strings.Cut(strings.ToLower(name), "@")
	shape, known = model.Builtin(strings.TrimSuffix(path.Base(repository), "-instruct"))
	return shape, known, nil
}

// relativePaths returns the files that a run expects in its working directory.
func relativePaths(cfg *config.Config) []string {
	var paths []string
	if !cfg.Data.Random() {
		paths = slices.Concat(cfg.Data.Path, cfg.Data.Validation, cfg.Train.Task.Path)
	}
	if t := cfg.Data.Tokenizer; t != data.TokenizerModel && t != data.TokenizerTrain {
		paths = append(paths, t)
	}
	if hardware.IsFile(cfg.Scaling.Hardware) {
		paths = append(paths, cfg.Scaling.Hardware)
	}
	if _, builtin := model.Builtin(cfg.Model); !builtin && (isDir(cfg.Model) || strings.HasPrefix(cfg.Model, ".")) {
		paths = append(paths, cfg.Model)
	}
	return slices.DeleteFunc(paths, func(p string) bool {
		return path.IsAbs(p) || strings.HasPrefix(p, "s3://") || p == data.GoSource || p == data.Stories
	})
}

func isDir(name string) bool {
	info, err := os.Stat(name)
	return err == nil && info.IsDir()
}

var nameSeparators = regexp.MustCompile(`[^a-z0-9]+`)

// JobName derives a valid RayJob name from the name of a config file.
func JobName(file string) string {
	const maxLength = 47
	stem := strings.TrimSuffix(filepath.Base(file), filepath.Ext(file))
	name := strings.TrimLeft(nameSeparators.ReplaceAllString(strings.ToLower(stem), "-"), "-")
	if !strings.HasPrefix(name, "gofsdp") {
		name = "gofsdp-" + name
	}
	return strings.TrimRight(name[:min(len(name), maxLength)], "-")
}
