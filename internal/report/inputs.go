package report

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/record"
)

var groups = []string{"image", "libraries", "hardware", "deployment", "code", "config", "data", "model"}

// Input is something that can affect a run's results. Host names, process ids, job ids
// and the run's name and note are not inputs.
type Input struct {
	Group string               `json:"group"`
	Name  string               `json:"name"`
	Value record.Value[string] `json:"value"`
}

type inputKey struct{ group, name string }

// inputSet holds the distinct values of each input: several where nodes differ.
type inputSet map[inputKey][]record.Value[string]

// Prefixes of inputs that are recorded only when they are set.
const (
	settingPrefix    = "env "
	runtimeEnvPrefix = "runtime_env."
	packagePrefix    = "Python package "
	unset            = "(unset)"
)

// add accepts plain values and any record.Value.
func (s inputSet) add(group, name string, value any) {
	v := record.Known(fmt.Sprint(value))
	if optional, ok := value.(interface{ Reason() string }); ok && optional.Reason() != "" {
		v = record.Unknown[string](optional.Reason())
	}
	if key := (inputKey{group, name}); !slices.Contains(s[key], v) {
		s[key] = append(s[key], v)
	}
}

func (s inputSet) value(key inputKey) (unknown record.Value[string]) {
	var known []string
	for _, v := range s[key] {
		if value, ok := v.Get(); ok {
			known = append(known, value)
		} else {
			unknown = v
		}
	}
	if known == nil {
		return unknown
	}
	slices.Sort(known)
	if len(known) < len(s[key]) {
		known = append(known, "unknown")
	}
	return record.Known(strings.Join(known, ", "))
}

func (s inputSet) keys() []inputKey {
	return slices.SortedFunc(maps.Keys(s), func(a, b inputKey) int {
		return cmp.Or(slices.Index(groups, a.group)-slices.Index(groups, b.group),
			cmp.Compare(strings.ToLower(a.name), strings.ToLower(b.name)), cmp.Compare(a.name, b.name))
	})
}

func nonZero[T comparable](value T) (v record.Value[T]) {
	if value != *new(T) {
		v = record.Known(value)
	}
	return v
}

func (r *run) inputs() inputSet {
	s := inputSet{}
	attempt := r.trainingAttempt()
	deployment := orZero(r.Deployment)
	settings := map[string]string{}
	for _, n := range attempt.Nodes {
		maps.Copy(settings, orZero(n.Software).Settings)
	}
	for _, n := range attempt.Nodes {
		s.addNode(n)
		if software, ok := n.Software.Get(); ok {
			for name := range settings {
				s.add("deployment", settingPrefix+name, cmp.Or(software.Settings[name], unset))
			}
		}
	}
	if deployment.Scheduler != "local" { // a local launcher is on node 0
		s.add("image", "reference", deployment.Image.Reference)
		s.add("image", "digest", deployment.Image.Digest)
		s.add("libraries", "Ray", orZero(deployment.Ray).Version)
		s.add("deployment", "manifest digest", deployment.ManifestDigest)
	}
	for name, value := range orZero(deployment.Ray).RuntimeEnv {
		s.add("deployment", runtimeEnvPrefix+name, value)
	}
	resolved := maps.Clone(r.config)
	if resolved != nil && attempt.Auto != nil {
		maps.Copy(resolved, attempt.Auto.Settings)
	}
	var fallbacks []string
	for _, f := range r.Fallbacks {
		fallbacks = append(fallbacks, f.Change)
	}
	if resolved != nil {
		resolved["fallbacks"] = cmp.Or(strings.Join(fallbacks, "; "), "none")
	}
	// A run records the choice only if it was not full. The first release had only basic.
	const overlap = "scaling.sharding.overlap"
	switch value, ok := resolved[overlap]; {
	case resolved == nil || r.damaged(configFile):
	case !ok && attempt.Ranks > 1:
		resolved[overlap] = "basic"
	case !ok || value == "auto":
		resolved[overlap] = "full"
	}
	for key, value := range resolved {
		if key != "run.name" && key != "run.note" {
			s.add("config", key, value)
		}
	}
	s.add("hardware", "device", r.Device)
	s.add("hardware", "instruction set", r.ISA)
	s.add("deployment", "scheduler", nonZero(deployment.Scheduler))
	s.add("deployment", "nodes", nonZero(len(attempt.Nodes)))
	s.add("deployment", "ranks", nonZero(attempt.Ranks))
	s.add("deployment", "mesh", r.Mesh)
	s.add("deployment", "strategy", r.Strategy)
	if attempt.Ranks > 1 {
		s.add("deployment", "transport", r.Figures.Transport)
		s.add("deployment", "shared storage", r.SharedStorage)
	}
	s.add("code", "version", r.Gofsdp.Version)
	s.add("code", "commit", r.Gofsdp.Commit)
	s.add("code", "uncommitted changes", r.Gofsdp.Modified)
	s.add("code", "Go", nonZero(r.Gofsdp.Go))
	s.add("code", "binary digest", r.BinaryDigest)
	if r.isGRPO() {
		s.add("code", "reward fingerprint", nonZero(r.GRPO.Fingerprint))
	}
	if r.GRPO.Python != "" {
		s.add("libraries", "Python", r.GRPO.Python)
	}
	for name, version := range r.GRPO.Packages {
		s.add("libraries", packagePrefix+name, version)
	}
	s.add("data", "fingerprint", r.Data.Fingerprint)
	s.add("data", "training tokens", r.Data.Tokens)
	s.add("data", "held-out tokens", r.Data.HeldOutTokens)
	s.add("data", "tokenizer digest", r.Data.TokenizerDigest)
	s.add("data", "template digest", r.Data.TemplateDigest)
	for name, commit := range r.DatasetRevisions {
		s.add("data", "revision of "+name, commit)
	}
	if r.Task != nil {
		s.add("data", "task fingerprint", r.Task.Fingerprint)
	}
	s.add("model", "family", r.Model.Family)
	s.add("model", "parameters", r.Model.Parameters)
	if n := r.Model.AdapterParameters; n > 0 {
		s.add("model", "adapter parameters", n)
	}
	if m := r.Model; m.FrozenParameters > 0 {
		s.add("model", "parameters trained in full", m.TrainedParameters)
		s.add("model", "frozen parameters", m.FrozenParameters)
	} else if n := m.VisionParameters; n > 0 {
		s.add("model", "parameters of the trained vision encoder", n)
	}
	s.add("model", "architecture digest", r.Model.ConfigDigest)
	s.add("model", "initial weights", nonZero(r.Model.Weights))
	if r.Model.Weights != "fresh" {
		s.add("model", "revision", nonZero(r.Model.Revision))
		s.add("model", "weights digest", r.Model.WeightsDigest)
	}
	return s
}

func (s inputSet) addNode(n record.Node) {
	host, software := orZero(n.Host), orZero(n.Software)
	s.add("image", "reference", software.Image.Reference)
	s.add("image", "digest", software.Image.Digest)
	s.add("image", "OS", host.OS)
	s.add("libraries", "kernel", host.Kernel)
	s.add("hardware", "CPU", host.CPU)
	s.add("hardware", "CPUs per node", nonZero(host.CPUs))
	if memory, ok := host.Memory.Get(); ok { // rounded: identical machines differ by a few pages
		s.add("hardware", "memory per node", text.Bytes(memory))
	}
	gpus, hasGPUs := n.GPUs.Get()
	for name, version := range software.Libraries {
		if hasGPUs || orZero(version) != "" {
			s.add("libraries", name, version)
		}
	}
	if !hasGPUs {
		return
	}
	s.add("libraries", "driver", gpus.Driver.Version)
	s.add("libraries", "CUDA", gpus.CUDA)
	s.add("libraries", "cuBLAS", gpus.BLAS.Version)
	s.add("libraries", "cuBLASLt", gpus.BLASLt.Version)
	s.add("libraries", "NCCL", gpus.NCCL.Version)
	for _, gpu := range gpus.Devices {
		s.add("hardware", "GPU", fmt.Sprintf("%s (%s)", gpu.Name, text.Bytes(gpu.Memory)))
	}
}
