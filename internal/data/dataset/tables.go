package dataset

import (
	"fmt"
	"path"
	"slices"
	"strings"
)

// IsUncommitted reports whether a file is in a _temporary directory, where Spark and Hadoop keep the output of
// unfinished tasks. named is the path or pattern that selected the file; a directory that it names does not count.
func IsUncommitted(named, file string) bool { return isBelow("_temporary", named, file) }

// IsTableMetadata reports whether a file among Parquet files belongs to the log of a Delta or Iceberg table.
// Hudi's log is hidden. named is as for IsUncommitted.
func IsTableMetadata(named, file string) bool {
	return isBelow("_delta_log", named, file) || isBelow("metadata", named, file) && strings.HasSuffix(file, ".metadata.json")
}

func isBelow(dir, named, file string) bool {
	element := "/" + dir + "/"
	return strings.Count("/"+file, element) > strings.Count("/"+named+"/", element)
}

// IsParquet reports whether a file has the extension of a table's data files.
func IsParquet(file string) bool { return path.Ext(file) == ".parquet" }

// tableFormats are recognized by a directory that has a file with a suffix.
var tableFormats = []struct{ name, dir, suffix string }{
	{"a Delta", "_delta_log", ""},
	{"an Iceberg", "metadata", ".metadata.json"},
	{"a Hudi", ".hoodie", ""},
}

// TableProblems returns a message for each table with a history that has one of the files, which are absolute
// paths or URIs. list returns the names in a directory, or nil if there is none.
func TableProblems(files []string, list func(dir string) []string) (problems []string) {
	parent := func(name string) string { return name[:max(strings.LastIndexByte(name, '/'), 0)] } // path.Dir would clean a URI
	seen := map[string]bool{"": true, "s3:/": true}
	for _, file := range files {
		if !IsParquet(file) {
			continue
		}
		for dir := parent(file); !seen[dir]; dir = parent(dir) {
			seen[dir] = true
			for _, format := range tableFormats {
				if slices.ContainsFunc(list(dir+"/"+format.dir), func(name string) bool { return strings.HasSuffix(name, format.suffix) }) {
					problems = append(problems, fmt.Sprintf("%s is %s table, whose log gofsdp cannot read, so its Parquet files would give deleted, replaced and uncommitted rows too; "+
						"unless the table was only appended to and never compacted, export its current rows as Parquet or JSONL, and name the export", dir, format.name))
					break
				}
			}
		}
	}
	return problems
}
