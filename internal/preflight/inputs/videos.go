package inputs

import (
	"context"
	"slices"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/data/videofile"
	"github.com/gofsdp/gofsdp/internal/rl/pydeps"
)

// Packages returns the Python packages that a job's nodes need, as entries of train.grpo.reward_packages. Those are the
// rewards', and PyAV if the job reads video files and they have no release of it. Relative paths start at dir.
func Packages(cfg *config.Config, dir string) []string {
	entries := cfg.Train.GRPO.RewardPackages
	if ListsPyAV(entries) || !readsVideoFiles(cfg, dir) {
		return entries
	}
	return append(slices.Clip(entries), videofile.Requirement)
}

// ListsPyAV reports whether one of pip's requirements is for PyAV.
func ListsPyAV(requirements []string) bool {
	return slices.ContainsFunc(pydeps.ParsePackages(requirements), func(p pydeps.Package) bool { return p.Name == "av" })
}

// readsVideoFiles reads the rows that are uploaded. For others, it goes by data.videos.files and data.videos.column.
func readsVideoFiles(cfg *config.Config, dir string) bool {
	if v := cfg.Data.Videos; v.Files || v.Column != "" && v.Column != "none" && HasRemoteRows(cfg) {
		return true
	}
	ctx := context.Background()
	return slices.ContainsFunc(List(cfg, dir), func(in Input) bool {
		if in.tag&imageDatasets == 0 {
			return false
		}
		rows, _ := in.localRows(ctx, cfg, dir)
		return rows.HasVideoFiles(ctx)
	})
}
