// Package workload connects run configs to package deploy, which must not know training
// code. It works offline and probes no hardware, so a config renders the same everywhere.
package workload

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/deploy"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/backend"
	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/batch/imagefeed"
	"github.com/gofsdp/gofsdp/internal/checkpoint"
	"github.com/gofsdp/gofsdp/internal/checkpoint/peft"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/fetch"
	"github.com/gofsdp/gofsdp/internal/planner/autoplan"
	"github.com/gofsdp/gofsdp/internal/planner/derive"
	"github.com/gofsdp/gofsdp/internal/planner/hardware"
	"github.com/gofsdp/gofsdp/internal/planner/predict"
	"github.com/gofsdp/gofsdp/internal/preflight/inputs"
	"github.com/gofsdp/gofsdp/internal/rl/pydeps"
	"github.com/gofsdp/gofsdp/internal/safetensors/floats"
	"github.com/gofsdp/gofsdp/internal/storage/hfcache"
	"github.com/gofsdp/gofsdp/model"
)

// Render completes a config for a cluster and renders its RayJob. b is bound to cfg.
// onS3 has the sizes of the inputs on S3 that the caller has listed.
func Render(cfg *config.Config, b *config.Binding, o deploy.Options, onS3 ...fetch.Download) (deploy.Manifest, error) {
	rendered, err := RenderWithFiles(cfg, b, o, LocalFiles(cfg, o, nil), onS3...)
	return rendered.Manifest, err
}

// Rendered is a manifest with the workload that it was rendered from.
type Rendered struct {
	deploy.Manifest
	Workload deploy.Workload
}

// RenderWithFiles is Render for a caller that has the result of LocalFiles.
func RenderWithFiles(
	cfg *config.Config, b *config.Binding, o deploy.Options, files inputs.Files, onS3 ...fetch.Download,
) (Rendered, error) {
	if slices.Contains(cfg.Data.TrainingPaths(), data.GoSource) && o.Image == "" && o.RayCluster == "" {
		return Rendered{}, fmt.Errorf("data.path: %s needs Go, which the image does not have; use your own files, %s or random", data.GoSource, data.Stories)
	}
	if o.VolumeClaim != "" {
		b.SetBy("--volume-claim", "run.storage_path="+o.StoragePath(cfg.Run.StoragePath))
	}
	w, err := forCluster(cfg, b, o, onS3...)
	if err != nil {
		return Rendered{}, err
	}
	w.Pip = pydeps.RayRequirements(inputs.Packages(cfg, ".")) // describe reads no rows
	// RunName hashes the config. It gets none of the later defaults, so that a job rendered
	// before they existed still finds its run.
	w.Config = EarlierConfig(b)
	if name := o.RunName(w); name != w.RunName {
		b.SetBy(defaultSource, "run.name="+name)
		w.RunName = name
	}
	setDefault(b, "run.failure.max_failures", defaultMaxFailures)
	setDefault(b, startWithinKey, defaultStartWithin)
	size := measureInputs(withLocalModel(*cfg, onS3), o, files, onS3)
	w.UploadBytes = UploadBytes(files, o)
	if cfg.Train.Infers() && w.ResultBytes > 0 { // describe knows no exclusions
		w.ResultBytes = ReplyBytes(cfg, files)
		w.ExportBytes = w.ResultBytes
	}
	placeHubCache(cfg, o, &w, &size)
	w.Config, w.InputBytes = marshal(b), size.files+size.estimated
	warnings, inputErr := checkInputs(cfg, o)
	diskWarnings, diskErr := checkDisks(cfg, w, o, size)
	m, err := deploy.Render(w, o)
	if advice := int8Advice(*cfg, b, o, w, onS3); advice != "" && err != nil {
		err = errors.Join(err, errors.New(advice))
	} else if advice != "" {
		m.Warnings = append(m.Warnings, advice)
	}
	if err := errors.Join(err, inputErr, diskErr); err != nil {
		return Rendered{}, err
	}
	planned := *cfg
	if i, known := Instance(cfg.Scaling, o); known {
		planned.Scaling.Hardware = cmp.Or(cfg.Scaling.Hardware, i.Name)
	}
	if warning := SpeedWarning(planned, b.Sources(), w.GPU); warning != "" {
		warnings = append(warnings, warning)
	}
	if bytes := SampledTokenCache(onS3); bytes > 0 {
		m.Instructions += fmt.Sprintf("\n# The token cache, %s, is estimated from a sample of the data.\n", text.Bytes(bytes))
	}
	m.Warnings = slices.Concat(warnings, diskWarnings, m.Warnings)
	return Rendered{m, w}, nil
}

// withLocalModel returns cfg with the description of a model on S3 that has been downloaded.
func withLocalModel(cfg config.Config, onS3 []fetch.Download) *config.Config {
	for _, d := range onS3 {
		cfg.Model = cmp.Or(d.Local, cfg.Model)
	}
	return &cfg
}

// Parser returns the function that describes the config embedded in a manifest.
func Parser(manifest []byte) func(text []byte) (deploy.Workload, error) {
	return func(text []byte) (deploy.Workload, error) {
		var cfg config.Config
		b := config.Bind(&cfg)
		b.Load("config", text)
		return describe(&cfg, b, ncclVariables(manifest))
	}
}

func describe(cfg *config.Config, b *config.Binding, pods backend.Variables, onS3 ...fetch.Download) (deploy.Workload, error) {
	if err := b.Check(); err != nil {
		return deploy.Workload{}, err
	}
	derived, err := derive.Assume(*cfg, b.Sources(), cfg.Scaling.Device != "cpu")
	if err := cmp.Or(derived.Written.Train.CheckBatch(cfg.Scaling.Workers), err); err != nil { // needs no model
		return deploy.Workload{}, err
	}
	resolved := *withLocalModel(derived.Config, onS3) // the embedded config leaves these values to the run
	s := resolved.Scaling
	w := deploy.Workload{
		Config:        marshal(b),
		Nodes:         s.Nodes,
		RanksPerNode:  s.Workers / s.Nodes,
		Threads:       s.Threads,
		GPU:           s.Device != "cpu",
		RequireEFA:    s.NCCL.Require == "efa",
		StoragePath:   deploy.Options{}.StoragePath(cfg.Run.StoragePath),
		MetricsListen: cfg.Run.Metrics.Listen,
		RelativePaths: relativePaths(cfg),
		Pip:           pydeps.RayRequirements(cfg.Train.GRPO.RewardPackages),
		Hardware:      describeHardware(s),
		RunName:       cfg.Run.Name,
		Checkpoints:   cfg.Run.Checkpoint.Every != "off",
	}
	source, known, err := resolveModel(&resolved)
	if !known {
		return w, err
	}
	if errors.Is(source.WeightsErr, hfcache.ErrCheckpoint) && cfg.Train.Weights != "fresh" {
		return w, source.WeightsErr
	}
	if err := checkInt8(cfg.Train, source.Config); err != nil {
		return w, err
	}
	shape, images := source.Config, imagefeed.Assume(source, cfg.Data, cfg.Train.TrainsVision())
	if w.GPU { // the data is not read, so take the smallest images
		images.MaxTokens = min(images.MaxTokens, 1)
	}
	if cfg.Train.Infers() {
		return sizeInference(w, autoplan.Problem{Config: resolved, Free: derived.Open.Free, Model: shape, Images: images}, pods)
	}
	// A run adapts to its GPUs' memory, whereas CPU pods are sized to the run.
	free := derived.Open.Free
	if !w.GPU {
		free = 0
		if gather := &resolved.Scaling.Sharding.GenerationGather; resolved.Train.Generates() && *gather == "auto" {
			*gather = "once"
		}
	} else if resolved.Train.Generates() { // the data is not read, so take the smallest KV caches
		resolved.Train.GRPO.LongestPrompt = 1
	}
	p := autoplan.Problem{Config: resolved, Free: free, Model: shape, Images: images}
	plan, err := p.SmallestPlan()
	if err != nil {
		return w, err
	}
	trainable, params, copied := modelSizes(cfg, plan, source)
	w.CheckpointBytes = checkpoint.Size(len(plan.States()), trainable)
	w.ResultBytes, w.ExportBytes = resultBytes(&resolved, w.CheckpointBytes, trainable, params, copied)
	w.GPUMemory, w.HostMemory = pods.RankMemory(s, plan, w.GPU)
	if free.Has(predict.Offload | predict.OffloadActivations | predict.Strategy) {
		w.Offload = remember(offloadedMemory(p, plan, pods))
	}
	if w.GPU {
		w.LongestSequence = longestSequence(p, plan, pods)
	}
	return w, nil
}

// longestSequence returns deploy.Workload.LongestSequence for a run on GPUs. plan is any of its plans.
func longestSequence(p autoplan.Problem, plan *fsdp.Plan, pods backend.Variables) func(deploy.Hardware) int {
	s := p.Config.Scaling
	gpuNeed, hostNeed := pods.RankMemory(s, plan, true)
	gpu, host := plan.Apart()
	p.Hardware = hardware.ForGPU("")
	return func(h deploy.Hardware) int {
		p.Memory = autoplan.Memory{
			GPU: h.GPUMemory, GPUOverhead: gpuNeed - gpu,
			Host: h.HostMemory / int64(s.Workers/s.Nodes), HostOverhead: hostNeed - host,
		}
		return p.LongestSequence()
	}
}

// offloadedMemory returns deploy.Workload.Offload for a run whose smallest plan without
// offloading is plain.
func offloadedMemory(p autoplan.Problem, plain *fsdp.Plan, pods backend.Variables) func(int64) (int64, int64) {
	cfg := p.Config
	total, _ := pods.RankMemory(cfg.Scaling, plain, true)
	buffers, _ := plain.Apart()
	return func(gpuMemory int64) (gpuBytes, hostBytes int64) {
		plan, err := p.SmallestPlanWithin(gpuMemory - (total - buffers))
		if err != nil { // the run cannot offload either
			plan = plain
		}
		gpuBytes, hostBytes = pods.RankMemory(cfg.Scaling, plan, true)
		if gpuBytes > gpuMemory && p.Free.Has(predict.Strategy) {
			if gpu, host, ok := pipelineMemory(p, pods); ok && gpu <= gpuMemory {
				return gpu, host
			}
		}
		return gpuBytes, hostBytes + autoplan.OffloadReserve(cfg, plan)
	}
}

// remember saves repeating the plans of offload, which sizing and checking a pod call several times.
func remember(offload func(int64) (int64, int64)) func(int64) (int64, int64) {
	known := map[int64][2]int64{}
	return func(gpuMemory int64) (gpuBytes, hostBytes int64) {
		bytes, ok := known[gpuMemory]
		if !ok {
			bytes[0], bytes[1] = offload(gpuMemory)
			known[gpuMemory] = bytes
		}
		return bytes[0], bytes[1]
	}
}

// pipelineMemory returns the least that the fullest rank of a pipeline needs, which can be less than
// under full_shard. ok is false if the pipeline rejects the configuration.
func pipelineMemory(p autoplan.Problem, pods backend.Variables) (gpuBytes, hostBytes int64, ok bool) {
	p.Config.Scaling.Sharding.Strategy = string(fsdp.Pipeline)
	plan, err := p.SmallestPlan()
	if err != nil {
		return 0, 0, false
	}
	gpuBytes, hostBytes = pods.RankMemory(p.Config.Scaling, plan, true)
	return gpuBytes, hostBytes, true
}

// resolveModel finds a model's architecture if that needs no download. It is no error if
// the model may exist only on the Hub or in the pods. If it is an adapter, cfg is changed
// to plan it, and source is its base.
func resolveModel(cfg *config.Config) (source model.Source, known bool, err error) {
	name := cfg.Model
	if f, base := remoteBase(name, cfg.Train.LoRA.BaseModel); f != nil {
		lora := &cfg.Train.LoRA
		name = base
		lora.Rank = cmp.Or(lora.Rank, f.Rank())
		lora.BaseModel = ""
		if lora.Base == "auto" {
			lora.Base = cmp.Or(f.Base.Quantization, lora.Base)
		}
	}
	export := cfg.Train.Export
	source, err = cfg.Train.ResolveModel(name)
	if err == nil || cfg.Train.Infers() && source.Config.Layers > 0 { // which accepts adapters that cannot be trained
		return source, true, nil
	}
	if isDir(name) || source.Config.Layers > 0 || !strings.Contains(name, "/") {
		return source, false, err
	}
	// The built-in shapes are named after their Hub models.
	repository, _, _ := strings.Cut(strings.ToLower(name), "@")
	shape := strings.TrimSuffix(path.Base(repository), "-instruct")
	if source.Config, known = model.Builtin(shape); known {
		_, _ = cfg.Train.ResolveModel(shape) // sizes an NF4 base; the pods check the settings against the real model
	}
	if cfg.Train.Weights != "fresh" {
		cfg.Train.Export = floats.ExportType(export, hfcache.BFloat16)
	}
	return source, known, nil
}

// remoteBase returns an adapter and its base if that is not on this machine, and otherwise nil.
func remoteBase(name, chosen string) (_ *peft.Folder, base string) {
	dir := peft.Find(name)
	if dir == "" {
		return nil, ""
	}
	f, err := peft.OpenFolder(dir)
	if err != nil {
		return nil, ""
	}
	f.SetBase(chosen)
	if base, _, err = f.LocateBase(); err != nil && path.IsAbs(f.BaseInCopy(".")) {
		return f, f.Base.Name // it may be on a volume
	}
	if _, unresolved := model.Resolve(base); err != nil || isDir(base) || unresolved == nil {
		return nil, ""
	}
	return f, base
}

func isDir(name string) bool {
	info, err := os.Stat(name)
	return err == nil && info.IsDir()
}

var nameSeparators = lazyregexp.New(`[^a-z0-9]+`)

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
