package data

import (
	"context"
	"encoding/json"
	"fmt"
	"net/url"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/data/columns"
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
		return hasParquet && dataset.IsTableMetadata(t.named, f.path) || f.origin != origin{} && isMarker(f)
	})
}

// isMarker reports whether a file is one that Spark or Hadoop writes beside its rows, such as _SUCCESS or NAME_$folder$.
func isMarker(f file) bool {
	return filepath.Ext(f.path) == "" && (f.size == 0 || strings.HasPrefix(filepath.Base(f.path), "_"))
}

// partitionOf returns the columns of a file in a Hive-partitioned table as a JSON object, or "". As in Spark and pyarrow,
// these are the directories named KEY=VALUE below the path that selected it. A split is chosen by name, and is no column.
func partitionOf(f file) string {
	base := f.dir
	if f.glob != "" {
		base = globBase(f.glob)
	}
	if base == "" || f.knownText {
		return ""
	}
	cells := map[string]any{}
	for dir := range strings.SplitSeq(path.Dir(relative(base, f.path)), "/") {
		key, value, isPartition := strings.Cut(dir, "=")
		if unescaped, err := url.PathUnescape(value); err == nil {
			value = unescaped
		}
		if isPartition && key != "" && columns.RoleOf(key) != columns.SplitName {
			cells[key] = value
			if value == "__HIVE_DEFAULT_PARTITION__" {
				cells[key] = nil
			}
		}
	}
	if len(cells) == 0 {
		return ""
	}
	object, _ := json.Marshal(cells) // of strings
	return string(object)
}

// check warns of what was removed, marks the remaining files, and refuses them if they belong to a table.
func (t *tableFilter) check(ctx context.Context, s Settings, files []file, log func(string, ...any)) error {
	if t.uncommitted > 0 {
		sample.Warn(ctx, log, fmt.Sprintf("skipping %s in _temporary/, the uncommitted output of a Spark or Hadoop job; check that the job has finished",
			text.Count(t.uncommitted, "file")))
	}
	paths := make([]string, len(files))
	for i, f := range files {
		files[i].besideUncommitted = t.uncommitted > 0
		files[i].partition = partitionOf(f)
		paths[i] = f.path
	}
	return s.CheckLocalTables(ctx, paths, log)
}

// CheckLocalTables is CheckTables for the tables that have any of these files.
func (s Settings) CheckLocalTables(ctx context.Context, paths []string, log func(string, ...any)) error {
	cwd, _ := os.Getwd() // without it, the tables above it are not found
	paths = slices.Clone(paths)
	for i, p := range paths {
		if !filepath.IsAbs(p) {
			paths[i] = filepath.Join(cwd, p)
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
