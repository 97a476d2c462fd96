package starter

import (
	"cmp"
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"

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
	var cause error
	for _, path := range r.settings.TrainingPaths() {
		alone := r.settings
		alone.Path = []string{path}
		column, err := alone.FindImageColumn(ctx)
		if cause = cmp.Or(cause, err); column != "" {
			c.cfg.Data.Images.Column, r.settings.Images.Column = column, column
			c.explain(imageColumnKey, "its images go at a row's <image> tags or parts, or else before the question")
			return
		}
	}
	if cause != nil {
		r.log("warning: no image can be read, so %s is not set: %v", imageColumnKey, cause)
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

// These are the questions for rows that have only an image and its text, or its class.
const (
	captionPrompt = "Describe this image."
	classPrompt   = "Classify this image."
)

// captionTemplate returns the row template for images with a column of captions or classes. It names the
// classes in a mapping, so that a number without a class, such as -1, makes a bad row.
func captionTemplate(ctx context.Context, s data.Settings, column string) (prompt, completion string) {
	var classes []string
	for i, name := range s.ClassNames(ctx, column) {
		classes = append(classes, fmt.Sprintf("%d: %q", i, name))
	}
	if classes == nil {
		return captionPrompt, "{{ " + column + " }}"
	}
	return classPrompt, "{{ {" + strings.Join(classes, ", ") + "}[" + column + "] }}"
}

// captionColumn returns the only column of text beside the images, or "".
func (r *reader) captionColumn(columns []string) string {
	content := slices.DeleteFunc(r.textColumns(columns), chat.IsMetadata)
	if !slices.Contains(columns, r.settings.Images.Column) || len(content) != 1 || isPromptColumn(content[0]) || !identifier.MatchString(content[0]) {
		return ""
	}
	return content[0]
}
