package data

import (
	"archive/zip"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/data/dataset"
	"github.com/gofsdp/gofsdp/internal/data/rows"
)

// This file finds the files of a directory that have rows although their names do not say so, such as part-00000.

// maxOpened bounds the unread files of a dataset whose content is examined.
const maxOpened = 1000

// strayPaths returns those of paths below dir that suit use by their names, unless s selects the files itself.
func (s Settings) strayPaths(dir string, paths []string, use dataset.Use) []string {
	if len(s.Include) > 0 || !isAuto(s.Format) {
		return nil
	}
	return slices.DeleteFunc(paths, func(p string) bool {
		name := relative(dir, p)
		return dataset.IsUncommitted(dir, p) || dataset.NamedHeldOut(name+".csv") != (use != dataset.Training)
	})
}

// strayRowFiles returns those of c.strays that have rows, and are neither a backup nor a packed copy of a listed file.
func (c *corpus) strayRowFiles() (found []file) {
	if len(c.strays) == 0 {
		return nil
	}
	listed := map[string]bool{} // base names, with and without their extensions
	for _, f := range c.listed {
		name := filepath.Base(f.path)
		listed[name], listed[dataset.Stem(name)] = true, true
	}
	for _, p := range c.strays[:min(len(c.strays), maxOpened)] {
		info, err := os.Stat(p)
		if err != nil || !info.Mode().IsRegular() || slices.ContainsFunc(c.ignored, func(f file) bool { return f.path == p }) {
			continue
		}
		f := file{name: p, path: p, size: info.Size()}
		if !isBackup(filepath.Base(p), listed) && (startsWithRows(f) || zipsOtherRows(p, listed)) {
			found = append(found, f)
		}
	}
	return found
}

// isBackup reports whether a name is one of listed with another ending, as a.jsonl.bak and a.txt are for a.jsonl.
// A rotated log such as a.jsonl.1 has other rows.
func isBackup(name string, listed map[string]bool) bool {
	for end := range len(name) {
		if listed[name[:end]] && dataset.IsTable(name[:end]) && strings.Trim(name[end:], "0123456789.-") != "" {
			return true
		}
	}
	return listed[dataset.Stem(name)]
}

// startsWithRows leaves out notebooks, JSON of several lines, which may be settings, and CSV, which has no signature.
func startsWithRows(f file) bool {
	if filepath.Ext(f.path) == ".ipynb" {
		return false
	}
	in, err := f.contents().Open()
	if err != nil {
		return false
	}
	defer in.Close()
	format, _ := in.Format("") // an unsupported one has no rows
	return slices.Contains([]string{rows.JSONL, rows.Parquet, rows.Arrow}, format)
}

// zipsOtherRows reports whether p is a zip archive with tables, none of which is listed.
func zipsOtherRows(p string, listed map[string]bool) bool {
	if !strings.EqualFold(filepath.Ext(p), ".zip") {
		return false
	}
	archive, err := zip.OpenReader(p)
	if err != nil {
		return false
	}
	defer archive.Close()
	tables := slices.DeleteFunc(archive.File, func(f *zip.File) bool { return !dataset.IsTable(f.Name) || dataset.IsMetadata(f.Name) })
	return len(tables) > 0 && !slices.ContainsFunc(tables, func(f *zip.File) bool { return listed[path.Base(dataset.Stem(f.Name))] })
}
