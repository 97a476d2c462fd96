package starter

import (
	"context"
	"regexp"
	"slices"

	"github.com/gofsdp/gofsdp/data"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/dataformat/chat"
	"github.com/gofsdp/gofsdp/internal/training/imagefeed"
)

const imageColumnKey = "data.images.column"

// findImages makes r read images if the model can, and names their column. Datasets with different
// columns get the first one's; the others are read where tags and parts refer to them.
func (c *Config) findImages(ctx context.Context, r *reader) {
	if !imagefeed.Supports(r.model.Source) {
		return
	}
	if r.settings = imagefeed.Enable(r.settings, r.model.Source); c.fixed[imageColumnKey] {
		return
	}
	for _, path := range r.settings.TrainingPaths() {
		alone := r.settings
		alone.Path = []string{path}
		if column := alone.FindImageColumn(ctx); column != "" {
			c.cfg.Data.Images.Column, r.settings.Images.Column = column, column
			c.explain(imageColumnKey, "its images go at a row's <image> tags or parts, or else before the question")
			return
		}
	}
}

// describeImages explains the limit that has sized the images of d, and so the sequences.
func (c *Config) describeImages(d *data.Data) {
	if t := d.Images; t.Len() > 0 {
		c.set("data.images.max_tokens", c.cfg.Data.Images.MaxTokens, "%s, mean %d and largest %d tokens; a lower limit is faster, but loses detail",
			text.Count(t.Len(), "image"), t.Tokens()/int64(t.Len()), t.MaxTokens())
	}
}

// textColumns returns columns without that of the images.
func (r *reader) textColumns(columns []string) []string {
	return slices.DeleteFunc(slices.Clone(columns), func(column string) bool { return column == r.settings.Images.Column })
}

var identifier = regexp.MustCompile(`^[A-Za-z_]\w*$`)

// captionPrompt is the question for rows that have only an image and its text.
const captionPrompt = "Describe this image."

// captionColumn returns the only column of text beside the images, or "".
func (r *reader) captionColumn(columns []string) string {
	content := slices.DeleteFunc(r.textColumns(columns), chat.IsMetadata)
	if !slices.Contains(columns, r.settings.Images.Column) || len(content) != 1 || isPromptColumn(content[0]) || !identifier.MatchString(content[0]) {
		return ""
	}
	return content[0]
}
