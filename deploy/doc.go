// Package deploy renders a training run as a KubeRay RayJob, and lints RayJob and
// RayCluster manifests. Both work offline: they need no cluster and no GPU.
//
// It must not know training code: the caller describes the run as a [Workload].
package deploy

// A Workload is what a run needs from a cluster.
type Workload struct {
	// Config is the run config as YAML. It must not contain "$" or "`", which Ray and
	// KubeRay expand; write them as \x24 and \x60 in double-quoted strings.
	Config string

	Nodes        int
	RanksPerNode int
	Threads      int  // per CPU rank; 0 divides a pod's CPUs among its ranks
	GPU          bool // each rank uses one GPU
	RequireEFA   bool // the run fails unless NCCL uses EFA between nodes

	// StoragePath is the run's storage path. [Render] needs it to be absolute or an
	// s3:// URI: see [Options.StoragePath].
	StoragePath string
	// RelativePaths are the model and data files expected in the working directory.
	RelativePaths []string
	// UploadBytes is the size of the local inputs if they may be uploaded in parts, which the head also unpacks.
	UploadBytes int64
	// Pip are the lines of a requirements file, which Ray installs on every node before the job starts there.
	Pip []string

	// MetricsListen is the address of the launcher's Prometheus endpoint, or empty.
	MetricsListen string

	RunName         string // run.name in Config: see [Options.RunName]
	Checkpoints     bool   // the run saves checkpoints
	CheckpointBytes int64  // the size of one, or 0 if unknown

	// HostMemory and GPUMemory are the planned bytes per rank, or 0 if unknown.
	HostMemory, GPUMemory int64
	// Offload returns what replaces those two on GPUs whose memory is less than GPUMemory.
	// It is nil unless the run can then move state to host memory, or change its strategy, by itself.
	Offload func(gpuMemory int64) (gpuBytes, hostBytes int64)
	// LongestSequence returns the largest sequence length with which a run that is too large for
	// such a node would fit, or 0 if there is none. It may be nil.
	LongestSequence func(Hardware) int
	// Hardware is assumed for pods that select no instance type. If it names a known one, they
	// are sized for it and prefer it. The zero value is the published example's.
	Hardware Hardware

	// Disk space in bytes, or 0 if unknown. ResultBytes is the peak under StoragePath,
	// and ExportBytes the size of one exported model. InputBytes is what each worker pod
	// keeps on its own disk: downloads and token caches.
	ResultBytes, ExportBytes, InputBytes int64
	// MemoryCacheBytes, unless 0, puts each worker's Hub cache in its RAM, and is the size of
	// the downloads there. They are not part of InputBytes.
	MemoryCacheBytes int64
}

// Hardware describes a kind of GPU node. Sizes are in bytes, or 0 if unknown.
type Hardware struct {
	Name       string // such as an EC2 instance type
	GPUMemory  int64  // of one GPU
	HostMemory int64  // of the node
}
