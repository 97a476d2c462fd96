package recipe

import (
	"cmp"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
	"github.com/gofsdp/gofsdp/internal/storage/hfcache"
)

// This file finds the splits of a dataset as load_dataset does.

var firstRows = lazyregexp.New(`^(\w+)\[0?:(\d+)\]$`)

// splitDataset returns a split of what load_dataset reads.
func splitDataset(key, name, folder, config, split string) *dataset {
	first := 0
	if match := firstRows.FindStringSubmatch(split); match != nil {
		split = match[1]
		first, _ = strconv.Atoi(match[2]) // too many digits give the largest number
	}
	d := &dataset{key: key, path: hubPath(name, folder, config, split)}
	switch {
	case strings.ContainsAny(split, "[+"):
		d.missing = fmt.Sprintf("the split %.40q is not supported", split)
	case !hfcache.IsHubName(name):
		d = localSplit(key, filepath.Join(name, folder), split)
	}
	d.first, d.limitBy = first, key
	return d
}

// splitWords are the words that put a file into a split.
var splitWords = map[string]string{
	"train": "train|training", "validation": "validation|valid|dev|val", "test": "test|testing|eval|evaluation",
}

// localSplit returns the files of a directory whose names have one of the split's words.
func localSplit(key, path, split string) *dataset {
	d := localDataset(key, path)
	if d.missing != "" {
		return d
	}
	files := findSplitFiles(d.path, split)
	if len(files) == 1 {
		return &dataset{key: key, path: files[0]}
	}
	for _, pattern := range []string{split, split + "*", "data/" + split + "*", "*" + split + "*"} {
		pattern = filepath.Join(d.path, pattern)
		if matches, _ := filepath.Glob(pattern); files != nil && coversExactly(matches, files) {
			return &dataset{key: key, path: pattern}
		}
	}
	if split != "train" && files == nil { // for train, data.path selects the split in a directory
		d.missing = fmt.Sprintf("%s has no split %.40q", path, split)
	} else if split != "train" {
		d.missing = fmt.Sprintf("no one pattern matches the files of the split %.40q in %s", split, path)
	}
	return d
}

func findSplitFiles(dir, split string) (files []string) {
	word := regexp.MustCompile(`(^|[-._ 0-9/])(` + cmp.Or(splitWords[split], regexp.QuoteMeta(split)) + `)[-._ 0-9/]`)
	_ = fs.WalkDir(os.DirFS(dir), ".", func(name string, entry fs.DirEntry, err error) error { // the survey reports unreadable files
		switch {
		case err != nil || name == ".":
		case entry.IsDir() && strings.HasPrefix(entry.Name(), "."):
			return fs.SkipDir
		case !entry.IsDir() && word.MatchString(name) && splitFileName.MatchString(name):
			files = append(files, filepath.Join(dir, name))
		}
		return nil
	})
	return files
}

var splitFileName = lazyregexp.New(`\.(jsonl?|ndjson|[ct]sv|parquet|arrow|txt)(\.\w+)?$`)

// coversExactly reports whether each file is in one of paths, and each of those holds a file.
func coversExactly(paths, files []string) bool {
	used := map[int]bool{}
	for _, file := range files {
		i := slices.IndexFunc(paths, func(path string) bool { return file == path || strings.HasPrefix(file, path+"/") })
		if i < 0 {
			return false
		}
		used[i] = true
	}
	return len(used) == len(paths)
}
