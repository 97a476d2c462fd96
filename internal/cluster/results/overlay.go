package results

import (
	"context"
	"slices"
)

// Overlay is the Source for a run whose launcher did not upload all of it. It has the files
// of the launcher's working directory, and from S3 the checkpoints and a missing export.
type Overlay struct {
	WorkDir Remote
	S3      S3
	// NeedsS3 makes a failure to list S3 an error. Otherwise it must not block the model's fetch.
	NeedsS3 bool

	fromS3 map[string]bool
}

func (o *Overlay) list(ctx context.Context) ([]File, error) {
	files, err := o.WorkDir.list(ctx)
	if err != nil {
		return nil, err
	}
	stored, err := o.S3.list(ctx)
	if err != nil && o.NeedsS3 {
		return nil, err
	}
	hasExport := slices.ContainsFunc(files, File.IsExport)
	o.fromS3 = map[string]bool{}
	for _, f := range stored {
		if f.IsCheckpoint() || f.IsExport() && !hasExport {
			files, o.fromS3[f.Name] = append(files, f), true
		}
	}
	return files, nil
}

func (o *Overlay) download(ctx context.Context, f File, current, staged string, m *meter) error {
	if o.fromS3[f.Name] {
		return o.S3.download(ctx, f, current, staged, m)
	}
	return o.WorkDir.download(ctx, f, current, staged, m)
}
