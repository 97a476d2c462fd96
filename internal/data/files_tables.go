package data

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/data/dataset"
	"github.com/gofsdp/gofsdp/internal/data/sample"
)

const uncommittedCorrection = "files in _temporary directories are skipped"

// tableFilter removes, from the files that one path selects, the logs and uncommitted files of table writers.
type tableFilter struct {
	named       string // the path or pattern
	uncommitted int
}

func (t *tableFilter) apply(files []file) []file {
	hasParquet := slices.ContainsFunc(files, func(f file) bool { return dataset.IsParquet(f.path) })
	return slices.DeleteFunc(files, func(f file) bool {
		if dataset.IsUncommitted(t.named, f.path) {
			t.uncommitted++
			return true
		}
		return hasParquet && dataset.IsTableMetadata(t.named, f.path)
	})
}

// check warns of what was removed, marks the remaining files, and refuses them if they belong to a table.
func (t *tableFilter) check(ctx context.Context, s Settings, files []file, log func(string, ...any)) error {
	if t.uncommitted > 0 {
		sample.Warn(ctx, log, fmt.Sprintf("skipping %s in _temporary/, the uncommitted output of a Spark or Hadoop job; check that the job has finished",
			text.Count(t.uncommitted, "file")))
	}
	cwd, _ := os.Getwd() // without it, the tables above it are not found
	paths := make([]string, len(files))
	for i, f := range files {
		files[i].besideUncommitted = t.uncommitted > 0
		paths[i] = f.path
		if !filepath.IsAbs(f.path) {
			paths[i] = filepath.Join(cwd, f.path)
		}
	}
	return s.CheckTables(ctx, dataset.TableProblems(paths, namesIn), log)
}

// CheckTables returns the problems of Delta, Iceberg and Hudi tables as an error, or warns of them if s allows
// their files. log may be nil.
func (s Settings) CheckTables(ctx context.Context, problems []string, log func(string, ...any)) error {
	for _, problem := range problems {
		if !s.Allows(AllowTableFiles) {
			return Refusal(AllowTableFiles, problem)
		}
		sample.Warn(ctx, log, problem)
	}
	return nil
}

func namesIn(dir string) (names []string) {
	entries, _ := os.ReadDir(dir) // it usually does not exist
	for _, e := range entries {
		names = append(names, e.Name())
	}
	return names
}
