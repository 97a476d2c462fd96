package data

import (
	"archive/zip"
	"cmp"
	"fmt"
	"io"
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
	listed := baseNames(c.listed)
	for _, p := range c.strays[:min(len(c.strays), maxOpened)] {
		info, err := os.Stat(p)
		if err != nil || !info.Mode().IsRegular() || slices.ContainsFunc(c.ignored, func(f file) bool { return f.path == p }) {
			continue
		}
		f := file{name: p, path: p, size: info.Size()}
		if !isBackup(filepath.Base(p), listed) && (startsWithRows(f) || zipsOtherRows(f, listed)) {
			found = append(found, f)
		}
	}
	return found
}

// baseNames returns those of files, with and without their extensions.
func baseNames(files []file) map[string]bool {
	names := map[string]bool{}
	for _, f := range files {
		name := filepath.Base(f.path)
		names[name], names[dataset.Stem(name)] = true, true
	}
	return names
}

// FolderFile is a file of a dataset's directory, on this machine or on S3.
type FolderFile struct {
	Path   string
	Size   int64
	Remote *io.SectionReader // nil for a local file
	Copied bool              // the download or upload has it
}

// maxExtensions bounds the files that CheckCopy opens, since each may cost a request.
const maxExtensions = 32

// CheckCopy is checkKeptFiles for the files that a download or an upload of dir leaves behind, which the reader
// of the copy cannot see. The largest file with an extension stands for all of them.
func (s Settings) CheckCopy(dir string, files []FolderFile, use dataset.Use) error {
	var copied, ignored []file
	var paths, behind []string
	byPath := map[string]file{}
	for _, f := range files {
		paths = append(paths, f.Path)
		byPath[f.Path] = file{name: f.Path, path: f.Path, size: f.Size, remote: f.Remote}
		if f.Copied {
			copied = append(copied, byPath[f.Path])
		} else {
			behind = append(behind, f.Path)
		}
	}
	if !s.checksFiles() || len(copied) == 0 {
		return nil
	}
	if err := s.checkCopiedTexts(dir, files); err != nil {
		return err
	}
	behind = s.strayPaths(dir, behind, use)
	slices.SortStableFunc(behind, func(a, b string) int { return cmp.Compare(byPath[b].size, byPath[a].size) })
	listed, packed, hasRows := baseNames(copied), pathSet("", dataset.PackedData(paths)), map[string]bool{}
	for _, p := range behind {
		f, extension, isPacked := byPath[p], filepath.Ext(p), packed[filepath.Clean(p)]
		if !isPacked && isBackup(filepath.Base(p), listed) {
			continue
		}
		if _, known := hasRows[extension]; !known && !isPacked && len(hasRows) < maxExtensions {
			hasRows[extension] = startsWithRows(f) || zipsOtherRows(f, listed)
		}
		if isPacked || hasRows[extension] {
			ignored = append(ignored, f)
		}
	}
	kept := float64(totalSize(copied)) / float64(max(totalSize(copied)+totalSize(ignored), 1))
	if len(ignored) == 0 || s.keepsEnough(kept) {
		return nil
	}
	problem := fmt.Sprintf("%s would be read, but not %s", describeFiles(copied), describeFiles(ignored))
	return s.lossError(problem, "name the files to read, or set data.include", kept)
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

// zipsOtherRows reports whether f is a zip archive with tables, none of which is listed.
func zipsOtherRows(f file, listed map[string]bool) bool {
	if !strings.EqualFold(filepath.Ext(f.path), ".zip") {
		return false
	}
	var contents io.ReaderAt = f.remote
	if f.remote == nil {
		local, err := os.Open(f.path)
		if err != nil {
			return false
		}
		defer local.Close()
		contents = local
	}
	archive, err := zip.NewReader(contents, f.size)
	if err != nil {
		return false
	}
	tables := slices.DeleteFunc(archive.File, func(f *zip.File) bool { return !dataset.IsTable(f.Name) || dataset.IsMetadata(f.Name) })
	return len(tables) > 0 && !slices.ContainsFunc(tables, func(f *zip.File) bool { return listed[path.Base(dataset.Stem(f.Name))] })
}
