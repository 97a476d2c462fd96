package runner

import (
	"time"

	"github.com/gofsdp/gofsdp/cuda"
	"github.com/gofsdp/gofsdp/internal/backend"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/train"
)

// statsInterval is the least time between a rank's reports during training.
const statsInterval = 5 * time.Second

// statsReporter measures a rank's step time and memory. It uses no collective.
type statsReporter struct {
	rank          *preparedRank
	saver         *saver
	step, compute stepMean
	flops         stepMean      // of the steps in compute
	flopsBefore   float64       // the engine's total when the step began
	computeBefore time.Duration // the flight recorder's total when the step began
	gpuPeak       int64
	sent          time.Time
}

// stepMean averages a value of each step. The first, which includes warm-up, counts only while it
// is the only one.
type stepMean struct {
	n   int
	sum float64
}

func (m *stepMean) add(value float64) {
	if m.n++; m.n == 2 {
		m.sum = 0
	}
	m.sum += value
}

func (m stepMean) value() record.Value[float64] {
	if m.n == 0 {
		return record.Unknown[float64]("no step was timed")
	}
	return record.Known(m.sum / float64(max(m.n-1, 1)))
}

// lap returns the compute time since the last call.
func (s *statsReporter) lap() time.Duration {
	before := s.computeBefore
	s.computeBefore = s.rank.flight.ComputeTime()
	return s.computeBefore - before
}

// Step implements train.Reporter.
func (s *statsReporter) Step(r record.StepReport) error {
	s.step.add(r.Seconds)
	flops := s.rank.run.Engine.TrainedFLOPs()
	if d := s.lap(); d > 0 { // GPUs time only a sample of the steps
		s.compute.add(d.Seconds())
		s.flops.add(flops - s.flopsBefore)
	}
	s.flopsBefore = flops
	s.rank.flight.SampleNextStep()
	if s.step.n == 1 || r.Step == r.Steps || time.Since(s.sent) >= statsInterval {
		s.sampleGPU()
		s.send()
	}
	return nil
}

// Evaluated implements train.Reporter. It keeps the evaluation out of the next step.
func (s *statsReporter) Evaluated(int, train.Evaluation) error {
	s.lap()
	return nil
}

// sampleGPU must follow a successful step: after a failure, the driver may block.
func (s *statsReporter) sampleGPU() {
	if room, ok := s.rank.gpuRoom(); ok {
		s.gpuPeak = max(s.gpuPeak, room.Total-room.Unused)
	}
}

// gpuRoom returns the driver's view of the GPU's memory, if there is one.
func (r *registeredRank) gpuRoom() (cuda.Room, bool) {
	gpu, ok := r.backend.Device.(interface{ Room() (cuda.Room, error) })
	if !ok {
		return cuda.Room{}, false
	}
	room, err := gpu.Room()
	return room, err == nil
}

// ncclMemory compares NCCL's estimated GPU memory with what it has taken. It is zero without NCCL.
func (r *preparedRank) ncclMemory() (m record.Memory) {
	if r.choice.GPUs == nil || r.start.World == 1 {
		return m
	}
	s := r.cfg.Scaling
	s.Sharding.Strategy = string(r.run.Plan.Strategy)
	m.Planned = r.choice.NCCLBytes(s, r.run.Plan.Mesh)
	if bytes, known := r.backend.NCCLMemory(); known {
		m.Measured = record.Known(bytes)
	}
	return m
}

// warnOfNCCLMemory says if NCCL has taken much more than its estimate, which explains a lack of memory.
// Rank 1 speaks for all: it is within the chain of a node's tree, whose ends have fewer connections.
func (r *preparedRank) warnOfNCCLMemory() {
	const tolerance = 256 << 20
	m := r.ncclMemory()
	if taken, known := m.Measured.Get(); r.start.Rank == 1 && known && taken > m.Planned+tolerance {
		r.logf("warning: NCCL took %s of GPU memory, but the plan allows %s; if memory runs out, set NCCL_MAX_NCHANNELS=8",
			text.Bytes(taken), text.Bytes(m.Planned))
	}
}

func (s *statsReporter) send() {
	r := s.rank
	stats := record.RankStats{
		Rank: r.start.Rank, Node: r.start.Node, Steps: s.step.n, StepSeconds: s.step.value(), ComputeSeconds: s.compute.value(),
		Blocks:     r.run.Plan.DescribeStage(),
		HostMemory: record.Memory{Planned: r.run.Plan.Bytes() + r.choice.HostOverhead(r.cfg.Scaling), Measured: peakMemory()},
	}
	stats.VideoDamage = r.run.VideoDamage()
	stats.ComputeFLOPs, _ = s.flops.value().Get()
	if gpu := r.env.DeviceMemory; gpu != nil {
		stats.GPUMemory.Planned, stats.HostMemory.Planned = gpu.Needs(r.run.Plan)
		stats.NCCLMemory = r.ncclMemory()
	} else if s := r.cfg.Scaling; backend.SharesMemory(s.Transport) {
		stats.HostMemory.Planned += r.run.Plan.PeerWindows(s.Workers / s.Nodes) // RSS counts them
	}
	if s.saver.staging != nil {
		stats.HostMemory.Planned += s.saver.stagingBytes()
	}
	if s.gpuPeak > 0 {
		stats.GPUMemory.Measured = record.Known(s.gpuPeak)
	}
	s.sent = time.Now()
	r.session.send(event{Stats: &stats}) // fails only if the run has already ended
}
