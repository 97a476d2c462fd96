package bench

import (
	"encoding/json"
	"time"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/record"
)

// Format is the version of the JSON results format that this package writes.
const Format = 2

// Results holds everything that one bench command measured. Times are in seconds, rates in
// FLOP/s, bytes/s or tokens/s, and fields named Share or Part are fractions from 0 to 1.
type Results struct {
	Format int          `json:"format"`
	Time   time.Time    `json:"time"`
	Host   record.Host  `json:"host"`
	Build  record.Build `json:"build"`
	Device Device       `json:"device"`
	Short  bool         `json:"short"` // a smoke-test run, whose timings are not meaningful

	// Only the sections that the command measured are set.
	Machine     []Machine       `json:"machine,omitempty"`
	Workloads   []Workload      `json:"workloads,omitempty"`
	Collectives []Collective    `json:"collectives,omitempty"`
	Ranks       *RankedWorkload `json:"ranks,omitempty"`
}

// NewResults returns empty results, stamped with the current time, host and build.
func NewResults(short bool) *Results {
	return &Results{
		Format: Format,
		Time:   time.Now().UTC().Truncate(time.Second),
		Host:   record.ThisHost(),
		Build:  record.ThisBuild(),
		Short:  short,
	}
}

// Device is the part of device.Info that is stored in results.
type Device struct {
	Name       string `json:"name"`
	Kind       string `json:"kind"`
	ISA        string `json:"isa"`
	Threads    int    `json:"threads"`
	Memory     int64  `json:"memory_bytes"` // 0 if unknown
	BF16Native bool   `json:"bf16_native"`
}

// DeviceOf converts a device.Info to its stored form.
func DeviceOf(i device.Info) Device {
	return Device{Name: i.Name, Kind: i.Kind, ISA: i.ISA, Threads: i.Threads, Memory: i.Memory, BF16Native: i.BF16Native}
}

// Machine holds the peak FLOP/s and memory bandwidth at one thread count; Threads is 0 for a GPU.
type Machine struct {
	Threads int    `json:"threads"`
	F32     Spread `json:"f32_flops"`
	BF16    Spread `json:"bf16_flops"`
	Copy    Spread `json:"copy_bytes"`
	Triad   Spread `json:"triad_bytes"`
}

// Workload holds the results of training one model in one precision.
type Workload struct {
	Model         string      `json:"model"`
	Parameters    int64       `json:"parameters"`
	Sequences     int         `json:"sequences"` // per micro-batch; a step has one micro-batch
	Length        int         `json:"sequence_length"`
	Precision     string      `json:"precision"`
	Recompute     string      `json:"recompute"`
	Threads       int         `json:"threads"`
	FLOPsPerToken float64     `json:"flops_per_token"`
	ArenaBytes    int64       `json:"arena_bytes"`
	Startup       Startup     `json:"startup"`
	Step          Step        `json:"step"`
	Watched       Spread      `json:"watched_step_seconds"` // duration of the profiled steps behind Kinds and Operations
	Outside       Spread      `json:"outside_seconds"`      // time of a profiled step spent outside any operation
	Kinds         []Kind      `json:"kinds"`                // sorted by time, longest first
	Operations    []Operation `json:"operations"`           // sorted by Lost, largest first
}

// Startup holds the duration of each phase before training, excluding data loading.
type Startup struct {
	Device    float64               `json:"device_seconds"`
	Plan      float64               `json:"plan_seconds"`
	Allocate  float64               `json:"allocate_seconds"`
	Weights   float64               `json:"weights_seconds"`
	FirstStep float64               `json:"first_step_seconds"`
	Target    record.Value[float64] `json:"target_seconds"` // target for Startup.Total
}

// Total returns the startup time in seconds, excluding the first step.
func (s Startup) Total() float64 { return s.Device + s.Plan + s.Allocate + s.Weights }

// Step holds the metrics of an optimizer step: forward, backward, gradient norm and update.
type Step struct {
	Seconds Spread `json:"seconds"`
	Tokens  Spread `json:"tokens_per_second"`
	Peak    Spread `json:"peak_flops"`    // peak FLOP/s in the step's precision, measured before and after each step
	Share   Spread `json:"share_of_peak"` // MFU: the model's FLOP/s over Peak
	// Cores is the fraction of wall time that the compute threads were on-CPU. A value well
	// below 1 means that other processes competed or that threads waited for each other.
	// OnCores is the MFU over on-CPU time only, relative to the highest measured peak, because
	// contention lowers the peak measurements too. Neither is set on a GPU.
	Cores   Spread `json:"share_of_cores"`
	OnCores Spread `json:"share_of_peak_on_cores"`
}

// Kind aggregates all operations with the same name, such as MatMul, in a training step.
type Kind struct {
	Name    string  `json:"name"`
	Count   int     `json:"count"`
	Seconds Spread  `json:"seconds"`
	Part    float64 `json:"part_of_step"`
	Share   Spread  `json:"share_of_limit"`
	Lost    float64 `json:"lost_part_of_step"` // fraction of the step spent beyond the roofline time
}

// Collective holds the results of one collective at one tensor size, across this machine's ranks.
type Collective struct {
	Kind    string `json:"kind"`
	Ranks   int    `json:"ranks"`
	Threads int    `json:"threads"`    // threads per rank; 0 for GPUs
	Bytes   int64  `json:"bytes"`      // size of the full tensor
	Reads   int64  `json:"read_bytes"` // maximum bytes that a rank reads from its peers; both phases for all-reduce
	// Seconds is the collective's time on the slowest rank. Copy is the slowest rank's time
	// when all ranks concurrently copy as many bytes as they read from peers. Share is Copy
	// over Seconds, paired by repetition. Barriers and GPUs have no Copy or Share.
	Seconds Spread `json:"seconds"`
	Copy    Spread `json:"copy_seconds"`
	Share   Spread `json:"share_of_limit"`
}

// RankedWorkload holds the results of training one model across sharding strategies and rank counts.
type RankedWorkload struct {
	Model         string       `json:"model"`
	Parameters    int64        `json:"parameters"`
	Sequences     int          `json:"sequences"` // per rank and micro-batch; a step has one micro-batch
	Length        int          `json:"sequence_length"`
	Precision     string       `json:"precision"`
	Recompute     string       `json:"recompute"`
	Threads       int          `json:"threads"` // threads per rank
	FLOPsPerToken float64      `json:"flops_per_token"`
	Steps         []RankedStep `json:"steps"` // the first entry is the single-rank baseline
}

// RankedStep holds the optimizer step's metrics for one sharding strategy on one mesh.
type RankedStep struct {
	Ranks      int    `json:"ranks"`
	Mesh       string `json:"mesh"` // nodes × ranks per node
	Strategy   string `json:"strategy"`
	ArenaBytes int64  `json:"arena_bytes"` // memory that the plan allocates per rank
	Step       Step   `json:"step"`        // aggregated over all ranks
	// Speedup and OverNoShard are ratios of steps paired within the same round.
	Speedup     Spread `json:"tokens_over_one_rank"`
	OverNoShard Spread `json:"seconds_over_no_shard"` // step time relative to no_shard on the same mesh
}

// Program identifies the workload in which an operation was measured.
type Program string

// An operation belongs to a training step, to the decoding of one token, or to neither.
const (
	InStep   Program = "step"
	InDecode Program = "decode"
	InNone   Program = "none"
)

// Operation aggregates all launches with the same name and shape in a training or decoding step.
type Operation struct {
	Program  Program `json:"program"`
	Name     string  `json:"name"`
	Shape    string  `json:"shape"`
	Operands string  `json:"operands"`
	Count    int     `json:"count"` // launches per run of the program
	FLOPs    int64   `json:"flops"` // per launch, as is Bytes
	Bytes    int64   `json:"bytes"`
	Bound    Bound   `json:"bound"`
	Alone    Timing  `json:"alone"`      // one launch, timed in isolation by repeating it
	Within   Timing  `json:"in_program"` // one launch, timed inside the program; zero for InNone
	Part     float64 `json:"part_of_program"`
	Lost     float64 `json:"lost_part_of_program"` // fraction of the program's time spent beyond the roofline time
}

// Timing is an operation's duration and its roofline utilization (roofline time over duration).
type Timing struct {
	Seconds Spread `json:"seconds"`
	Share   Spread `json:"share_of_limit"`
}

// WriteFile atomically writes the results to a JSON file.
func (r *Results) WriteFile(path string) error {
	text, err := json.MarshalIndent(r, "", "  ")
	if err != nil {
		return err
	}
	return record.WriteFileAtomic(path, append(text, '\n'), 0o644)
}
