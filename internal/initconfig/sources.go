package initconfig

import (
	"context"
	"fmt"
	"slices"

	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/fetch"
	"github.com/gofsdp/gofsdp/internal/planner/defaults"
)

// sourcesOf makes a source of each path. One that is given several times is repeated.
func sourcesOf(paths []string) (sources []data.Source) {
	for _, path := range paths {
		if i := slices.IndexFunc(sources, func(s data.Source) bool { return s.Path[0] == path }); i >= 0 {
			sources[i].Repeat = max(sources[i].Repeat, 1) + 1
		} else {
			sources = append(sources, data.Source{Path: []string{path}})
		}
	}
	return sources
}

func sourceKey(i int, name string) string { return fmt.Sprintf("data.sources.%d.%s", i, name) }

// switchToSources replaces data.path by a source for each path.
func (c *Config) switchToSources(ctx context.Context, r *defaults.Reader) error {
	paths := c.cfg.Data.Path
	r.Settings.Path = nil
	r.Settings.Sources = sourcesOf(paths)
	c.cfg.Data.Path = nil
	c.cfg.Data.Sources = sourcesOf(paths)
	return fetch.Data(ctx, &r.Settings, nil, nil) // from the cache
}

// describeData explains data.path, or each source.
func (c *Config) describeData(d *data.Data) {
	size := c.withValidation(c.Size())
	if len(c.cfg.Data.Sources) == 0 {
		c.explain("data.path", "%s", size)
		return
	}
	c.explain("data.sources", "%s; limit or repeat changes a source's share", size)
	for i, source := range d.Sources() {
		c.explain(sourceKey(i, "path"), "%s%.1f%% of the trained tokens", c.About(), 100*source.Share)
	}
}

// withValidation marks a size of the data that includes the rows of data.validation.
func (c *Config) withValidation(size string) string {
	if len(c.cfg.Data.Validation) > 0 {
		return size + ", including data.validation"
	}
	return size
}
