package runner

import (
	"fmt"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/record/provenance"
	"github.com/gofsdp/gofsdp/internal/train"
)

// hostNeed returns the RAM that this node's ranks need for a plan, and the RAM that they have.
func (r *registeredRank) hostNeed(plan *fsdp.Plan, env train.RankEnv) (need, limit int64) {
	need, limit = plan.Bytes()+r.choice.HostOverhead(r.cfg.Scaling), r.backend.Device.Info().Memory
	if gpu := env.DeviceMemory; gpu != nil {
		_, need = gpu.Needs(plan)
		limit = gpu.Host
	}
	return need * int64(env.HostRanks), limit
}

// rayMemoryWarning says if a Ray job fits its node only above the usage at which Ray kills
// it. That is no error, because need is an upper estimate.
func rayMemoryWarning(getenv func(string) string, need, limit int64) string {
	threshold := provenance.RayKillThreshold(getenv, limit)
	if getenv("RAY_JOB_CONFIG_JSON_ENV_VAR") == "" || limit == 0 || need+provenance.RayMemory <= threshold || threshold == limit {
		return ""
	}
	return fmt.Sprintf("this node's ranks and Ray need up to %s of RAM, and Ray kills jobs at %s:\n  - give the node more memory\n  - or start Ray with %s=0",
		text.Bytes(need+provenance.RayMemory), text.Bytes(threshold), provenance.RayMonitorVariable)
}
