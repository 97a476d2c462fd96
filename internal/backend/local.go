package backend

import (
	"fmt"
	"strconv"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/base/text"
)

// This file advises on using all the GPUs of this machine.

// Matching returns the number of usable GPUs that ranks can take in order, and that are of the first one's model.
// The MIG instances of a GPU count once. g may be nil.
func (g *GPUs) Matching() (n int) {
	if g == nil {
		return 0
	}
	devices := g.Report.Devices
	for n < min(len(devices), MaxHostRanks) && devices[n].Problem == "" && devices[n].Name == devices[0].Name && g.sharedGPU(n) == "" {
		n++
	}
	return n
}

// MostRanks returns the most ranks, up to the Matching GPUs, with which cfg is valid on one node, or 0.
func (g *GPUs) MostRanks(cfg config.Config) int {
	s := cfg.Scaling
	s.Nodes = 1
	s.Workers = g.Matching()
	for s.Workers > 0 && (len(s.Check()) > 0 || cfg.Train.CheckBatch(s.Workers) != nil) {
		s.Workers--
	}
	return s.Workers
}

// Obstacle returns why this many ranks cannot start on the GPUs, with the remedy. It returns "" if they can,
// and also if the machine has no GPU.
func (g *GPUs) Obstacle(ranks int) string {
	last := g.Describe(ranks-1, ranks, ranks > 1)
	if last.Broken {
		return exit.Plain(last.Lacks)
	}
	return last.SmallShm
}

// IdleNote names the GPUs that a run on this machine leaves idle, and how to use them, or returns "". g may be nil.
func (g *GPUs) IdleNote(cfg config.Config) string {
	used, all := cfg.Scaling.Workers, g.Matching()
	if used >= all || cfg.Scaling.Nodes > 1 {
		return ""
	}
	note := fmt.Sprintf("the run leaves %d of this machine's %s idle", all-used, text.Count(all, "GPU"))
	ranks := g.MostRanks(cfg)
	if ranks <= used {
		return note + ", and its batch or mesh does not divide among more"
	}
	if why := g.Obstacle(ranks); why != "" {
		return fmt.Sprintf("%s; before --ranks %d can work, fix this: %s", note, ranks, why)
	}
	return fmt.Sprintf("%s; use --ranks %d", note, ranks)
}

// processLaunchers start one process per GPU, as PyTorch needs.
var processLaunchers = []struct{ name, marker, count, remedy string }{
	{"torchrun", "TORCHELASTIC_RUN_ID", "WORLD_SIZE", "start gofsdp without torchrun"},
	{"mpirun", "OMPI_COMM_WORLD_RANK", "OMPI_COMM_WORLD_SIZE", "start gofsdp without mpirun"},
	{"srun", "SLURM_PROCID", "SLURM_STEP_NUM_TASKS", "use --ntasks=1"},
}

// DuplicateRunWarning returns a warning if another launcher has started this command several times, or "".
// That is no error, because a sweep may intend it.
func DuplicateRunWarning(getenv func(string) string) string {
	for _, l := range processLaunchers {
		if n, _ := strconv.Atoi(getenv(l.count)); n > 1 && getenv(l.marker) != "" {
			return fmt.Sprintf("%s started %d processes, and each trains a separate model; for one run on a node's GPUs, %s, and give gofsdp train their number with --ranks",
				l.name, n, l.remedy)
		}
	}
	return ""
}
