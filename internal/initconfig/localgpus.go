package initconfig

import (
	"fmt"

	"github.com/gofsdp/gofsdp/internal/backend"
	"github.com/gofsdp/gofsdp/internal/base/text"
)

// localRun is how gofsdp train runs the configuration on this machine.
type localRun struct {
	flags string // with a leading space
	place string // follows "on"
	note  string // why it leaves GPUs unused, or ""
}

// findLocalRun uses as many of this machine's GPUs as it can. Its flags require them, so that the run cannot fall
// back to the CPU. They stay out of the file, which must also suit a laptop and a cluster.
func (c *Config) findLocalRun() localRun {
	run, s := localRun{place: backend.ThisHost}, c.cfg.Scaling
	if s.Device != backend.Auto && s.Device != backend.CUDA {
		return run
	}
	gpus, _ := backend.Find(backend.CUDA, backend.Slot{}) // only the simulator fails
	if why := gpus.Obstacle(1); why != "" {
		return localRun{" --set scaling.device=cpu", "this machine's CPU", "this machine's GPUs are unusable: " + why}
	}
	ranks, all := gpus.MostRanks(c.cfg), gpus.Matching()
	if ranks == 0 {
		return run
	}
	if c.fixed["scaling.num_workers"] {
		ranks = min(ranks, s.Workers)
	} else if ranks < all {
		run.note = fmt.Sprintf("the batch does not divide among this machine's %d GPUs; to use all, repeat init with --set scaling.num_workers=%[1]d", all)
	}
	if why := gpus.Obstacle(ranks); why != "" {
		run.note = fmt.Sprintf("only 1 GPU is usable; before --ranks %d can work, fix this: %s", ranks, why)
		ranks = 1
	}
	run.flags = fmt.Sprint(" --ranks ", ranks)
	if s.Nodes > 1 {
		run.flags += " --nodes 1"
	}
	run.flags += " --set scaling.device=cuda"
	run.place = text.Safef("%d × %s", ranks, gpus.Report.Devices[0].Name)
	return run
}
