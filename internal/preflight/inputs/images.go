package inputs

import (
	"context"
	"path/filepath"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/base/configkey"
	"github.com/gofsdp/gofsdp/internal/batch/imagefeed"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/train"
	"github.com/gofsdp/gofsdp/internal/trained"
)

// imageDatasets are the datasets whose rows may have images.
const imageDatasets = configkey.Datasets &^ configkey.Replay

// Images returns the image files that the rows of a config's relative datasets name. They are
// slash-separated and relative to dir, unless a row gives an absolute path. It reads all rows.
func Images(cfg *config.Config, dir string) (names []string) {
	ctx := context.Background()
	for _, in := range List(cfg, dir) {
		if in.tag&imageDatasets == 0 {
			continue
		}
		s, hasLocalRoot := in.localRows(ctx, cfg, dir)
		if !hasLocalRoot {
			continue
		}
		for _, path := range s.ImagePaths(ctx) {
			if name, err := filepath.Rel(dir, path); err == nil {
				path = name
			}
			names = append(names, filepath.ToSlash(path))
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// localRows returns the settings that read a Dataset's files in dir, and whether its images are uploaded too.
func (in Input) localRows(ctx context.Context, cfg *config.Config, dir string) (_ data.Settings, hasLocalRoot bool) {
	var paths []string
	for _, name := range in.Expand(dir) {
		paths = append(paths, filepath.Join(dir, name))
	}
	s, task := in.rows, cfg.Train.Task
	if in.tag == configkey.Task {
		s = data.TaskRows{Path: paths, Prompt: task.Prompt, Answer: task.Answer}.Settings(ctx, cfg.Data)
	}
	s.Path = paths
	if cfg.Train.Infers() && len(paths) > 0 { // the model's training may name the column and the root of the images
		name := modelPath(cfg, dir)
		s = trained.Load(ctx, name, name).ReadingOf(ctx, s, cfg.Train.Inference == train.InferLoss)
	}
	hasLocalRoot = !isOnNodes(s.Images.Root)
	if hasLocalRoot && s.Images.Root != "" {
		s.Images.Root = filepath.Join(dir, s.Images.Root)
	}
	return s, hasLocalRoot
}

// modelPath returns the config's model as a name that is valid in the current directory.
func modelPath(cfg *config.Config, dir string) string {
	if exists(dir, cfg.Model) {
		return filepath.Join(dir, cfg.Model)
	}
	return cfg.Model
}

// ImageColumn returns data.images.column as it applies to a Dataset.
func (in Input) ImageColumn() string { return in.rows.Images.Column }

// HasRemoteRows reports whether a dataset of the config is not uploaded, so that Images cannot read it.
func HasRemoteRows(cfg *config.Config) bool {
	return slices.ContainsFunc(configkey.Values(cfg, imageDatasets), isOnNodes)
}

func isOnNodes(path string) bool { return filepath.IsAbs(path) || strings.Contains(path, "://") }

// CheckVision rejects train.vision.train if this machine shows that the model has no vision encoder, or that no
// training row has an image. Relative paths start at dir.
func CheckVision(cfg *config.Config, dir string) error {
	if !cfg.Train.TrainsVision() || cfg.Train.Infers() {
		return nil
	}
	if src, err := new(cfg.Train).ResolveModel(modelPath(cfg, dir)); err != nil && src.Config.Layers > 0 {
		return err
	}
	mayHaveImages := len(cfg.Data.TrainingPaths())
	for _, in := range List(cfg, dir) {
		if in.tag != configkey.Training || filepath.IsAbs(in.Path) {
			continue
		}
		s := in.rows
		s.Path = nil
		for _, name := range in.Expand(dir) {
			s.Path = append(s.Path, filepath.Join(dir, name))
		}
		if len(s.Path) > 0 && s.Images.Column+s.Videos.Column == "" && s.Images.Root == "" && !s.HasImages(context.Background()) {
			mayHaveImages--
		}
	}
	if mayHaveImages > 0 {
		return nil
	}
	return imagefeed.NoTrainingImages(cfg.Train.Vision.Train)
}
