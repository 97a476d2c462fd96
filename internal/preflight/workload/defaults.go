package workload

import (
	"fmt"
	"regexp"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/deploy"
	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
	"github.com/gofsdp/gofsdp/internal/fetch"
	"github.com/gofsdp/gofsdp/internal/planner/hardware"
)

const (
	// defaultSource is the source of the values that Render adds to a config.
	defaultSource = "deploy default"

	// The published example's cluster.
	publishedRanks       = 8
	publishedGPUsPerNode = 4

	// defaultMaxFailures lets a job outlive a few evicted workers.
	defaultMaxFailures = 3
	// defaultStartWithin covers replacing a node: noticing its loss, booting and pulling the image.
	defaultStartWithin = "30m"

	ranksKey       = "scaling.num_workers"
	nodesKey       = "scaling.nodes"
	hardwareKey    = "scaling.hardware"
	requireKey     = "scaling.nccl.require"
	startWithinKey = "run.processes.start_within"
)

func isUnset(b *config.Binding, key string) bool { return b.Sources()[key] == config.Source{} }

func setDefault(b *config.Binding, key string, value any) {
	if isUnset(b, key) {
		b.SetBy(defaultSource, fmt.Sprintf("%s=%v", key, value))
	}
}

// selectedInstance returns the instance type in the workers' node selector, or "".
func selectedInstance(o deploy.Options) string {
	selector, _ := labels.ConvertSelectorToLabelsMap(o.WorkerNodeSelector) // deploy.Render reports an error
	return selector[corev1.LabelInstanceTypeStable]
}

// Instance returns the instance type that a job's workers are sized for: the one that they
// select, or else that of scaling.hardware. Otherwise it returns the default and false.
func Instance(s config.Scaling, o deploy.Options) (hardware.Instance, bool) {
	name := selectedInstance(o)
	if s.Device == "cpu" || o.RayCluster != "" {
		name = ""
	} else if name == "" {
		name = describeHardware(s).Name
	}
	return hardware.LookupInstance(name)
}

// describeHardware returns the GPU nodes of scaling.hardware, or the zero value.
func describeHardware(s config.Scaling) deploy.Hardware {
	profile, err := hardware.Load(s.Hardware)
	if err != nil || profile.Device != hardware.CUDA || s.Device == "cpu" { // the file may exist only in the pods
		return deploy.Hardware{}
	}
	if i, known := profile.Instance(); known {
		profile.Name = i.Name
	}
	return deploy.Hardware{Name: profile.Name, GPUMemory: profile.Memory, HostMemory: profile.HostMemory}
}

// DefaultSize returns the size of a RayJob whose configuration sets neither ranks nor nodes.
func DefaultSize(s config.Scaling) (ranks, nodes int) {
	i, _ := Instance(s, deploy.Options{})
	return defaultRanks(i.GPUs), fewestNodes(defaultRanks(i.GPUs), i.GPUs)
}

func defaultRanks(gpusPerNode int) int {
	if gpusPerNode == 1 {
		return 1
	}
	return publishedRanks
}

// fewestNodes returns the fewest nodes that hold equal numbers of the ranks.
func fewestNodes(ranks, gpusPerNode int) int {
	for ranks%gpusPerNode != 0 {
		gpusPerNode--
	}
	return ranks / gpusPerNode
}

func setDefaultSize(cfg *config.Config, b *config.Binding, gpusPerNode int) {
	if isUnset(b, nodesKey) {
		setDefault(b, ranksKey, defaultRanks(gpusPerNode))
		setDefault(b, nodesKey, fewestNodes(cfg.Scaling.Workers, gpusPerNode))
	}
}

// forCluster describes a config, after filling in what follows from the workers' instance type.
// b is bound to cfg.
func forCluster(cfg *config.Config, b *config.Binding, o deploy.Options, onS3 ...fetch.Download) (deploy.Workload, error) {
	s := &cfg.Scaling
	ranksUnset := isUnset(b, ranksKey)
	nodesUnset := isUnset(b, nodesKey)
	i, known := Instance(*s, o)
	setDefaultSize(cfg, b, i.GPUs)
	if known && o.Package == "" && o.BinaryPath == "" { // another binary may lack the profile
		setDefault(b, hardwareKey, i.Name)
	}
	if i.EFA == 0 && s.Nodes > 1 && s.NCCL.Require == "auto" && (o.EFA == nil || *o.EFA == 0) {
		b.SetBy(defaultSource, requireKey+"=any") // Lint warns about TCP
	}
	w, err := describe(cfg, b, o.Env, onS3...)
	if err != nil && nodesUnset && i.GPUs > publishedGPUsPerNode { // such as a sharding that needs two pods
		b.SetBy(defaultSource, fmt.Sprintf("%s=%d", nodesKey, fewestNodes(s.Workers, publishedGPUsPerNode)))
		w, err = describe(cfg, b, o.Env, onS3...)
	}
	if err != nil && ranksUnset && b.Check() == nil && cfg.Train.ExamplesPerStep == 0 && cfg.Train.Batch%s.Workers != 0 {
		err = fmt.Errorf("%w (the default for a RayJob); change the batch or set %s", err, ranksKey)
	}
	return w, err
}

// EarlierConfig returns the config that releases without instance types embedded in the
// RayJob that Render has made of b. It identifies their jobs and runs.
func EarlierConfig(b *config.Binding) string {
	sources := b.Sources()
	var omit []string
	for _, key := range []string{ranksKey, nodesKey, hardwareKey, startWithinKey} {
		if sources[key].Name == defaultSource {
			omit = append(omit, key)
		}
	}
	var cfg config.Config
	earlier := config.Bind(&cfg)
	earlier.Load("config", []byte(marshal(b, omit...)))
	setDefaultSize(&cfg, earlier, publishedGPUsPerNode)
	return marshal(earlier)
}

var (
	embedsConfig     = lazyregexp.New(`gofsdp-config"?:|env:GOFSDP_CONFIG`)
	embedsStartLimit = lazyregexp.New(`\bstart_within:`)
	setsNCCLVariable = lazyregexp.New(`name"?: *"?(NCCL_\w+)"?,?\s+"?value"?: *"?(\w+)`)
	selectsInstance  = lazyregexp.New(`(?s)workerGroupSpecs.*?` + regexp.QuoteMeta(corev1.LabelInstanceTypeStable) + `"?: *"?([\w.-]+)`)
)

// ncclVariables returns the NAME=value entries for NCCL in the environments of a manifest's containers.
func ncclVariables(manifest []byte) (variables []string) {
	for _, match := range setsNCCLVariable.FindAllSubmatch(manifest, -1) {
		variables = append(variables, fmt.Sprintf("%s=%s", match[1], match[2]))
	}
	return variables
}

// ForManifest describes a config as it would run under a manifest: with Render's defaults if
// the manifest was rendered, and as written otherwise.
func ForManifest(manifest []byte, cfg *config.Config, b *config.Binding) (deploy.Workload, error) {
	variables := ncclVariables(manifest)
	if !embedsConfig.Match(manifest) {
		return describe(cfg, b, variables)
	}
	if !embedsStartLimit.Match(manifest) { // it is from a release without instance types
		setDefaultSize(cfg, b, publishedGPUsPerNode)
	}
	o := deploy.Options{Env: variables}
	if match := selectsInstance.FindSubmatch(manifest); match != nil {
		o.WorkerNodeSelector = corev1.LabelInstanceTypeStable + "=" + string(match[1])
	}
	return forCluster(cfg, b, o)
}
