// Package bundle builds the zip archive that Ray unpacks as a job's working
// directory: the gofsdp binary, the user's files and any generated ones. Equal
// contents give equal bytes, whatever the files' times and owners.
package bundle

import (
	"archive/zip"
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/klauspost/compress/flate"

	"github.com/gofsdp/gofsdp/internal/base/text"
)

// BinaryName is the name of the executable at the root of the archive.
const BinaryName = "gofsdp"

// Options selects the contents of a bundle.
type Options struct {
	Binary     string  // a linux/amd64 gofsdp; empty means the running program
	Target     *Target // that Binary must suit; nil if it is unknown
	WorkingDir string  // copied to the root of the archive, without hidden and git-ignored files; may be empty
	// Only, unless it is nil, restricts the copy to these clean, slash-separated paths in
	// WorkingDir, which may be hidden or git-ignored.
	Only []string
	// Matched has those of Only that a wildcard or a row chose, each with the directory that the user did name.
	// They are left out if they lead from there to a hidden path.
	Matched map[string]string
	// Include is the user's list of further paths in WorkingDir. A file that it names may hold a credential.
	Include []string
	// Needs, unless it is nil, selects among the files inside the directories of Only, by their names in WorkingDir.
	Needs func(name string) bool
	// Exclude is the user's list of paths and patterns to leave out.
	Exclude []string
	// Omit lists paths to leave out unless Only names them. They need not exist. Like those
	// of Exclude, they are absolute or relative to WorkingDir.
	Omit  []string
	Files map[string][]byte // generated files by name; they replace the user's
}

// Bundle is a list of files, which are read when it is hashed or written.
type Bundle struct {
	Warnings []string // about Options.Binary and Options.Exclude

	files   map[string]file   // by slash-separated name
	skipped map[string]Status // entries of the working directory that were left out
	named   []string          // Options.Include, clean and slash-separated

	exclusions []*exclusion
}

type file struct {
	path    string // empty for a generated file
	content []byte
	size    int64
	mode    fs.FileMode
}

// New lists the files that o selects. All of its errors are the user's to fix.
func New(o Options) (*Bundle, error) {
	binary, warnings, err := findBinary(o.Binary, o.Target)
	if err != nil {
		return nil, err
	}
	o.Omit = append([]string{binary.path}, o.Omit...)
	b, err := NewWithoutBinary(o)
	if err != nil {
		return nil, err
	}
	b.Warnings = append(warnings, b.Warnings...)
	b.files[BinaryName] = binary
	return b, b.CheckCredentials()
}

// NewWithoutBinary is New for a caller that only examines the other files. It does not read them.
func NewWithoutBinary(o Options) (_ *Bundle, err error) {
	b := &Bundle{files: map[string]file{}, skipped: map[string]Status{}}
	exclusions := make([]*exclusion, len(o.Exclude))
	for i, pattern := range o.Exclude {
		if exclusions[i], err = parseExclusion(o.WorkingDir, pattern); err != nil {
			return nil, err
		}
	}
	b.exclusions = exclusions
	for _, name := range o.Include {
		if o.WorkingDir == "" || !filepath.IsLocal(name) || stat(o.WorkingDir, name) == nil {
			return nil, fmt.Errorf("--include: %s is not in the working directory; give a path relative to that", name)
		}
		b.named = append(b.named, filepath.ToSlash(filepath.Clean(name)))
	}
	if o.WorkingDir != "" {
		if err := b.addWorkingDir(o, exclusions); err != nil {
			return nil, fmt.Errorf("--working-dir: %w", err)
		}
	}
	for _, e := range exclusions {
		if err := e.checkDepth(b); err != nil {
			return nil, err
		}
		if warning := e.warning(o); warning != "" {
			b.Warnings = append(b.Warnings, warning)
		}
	}
	delete(b.files, BinaryName)
	if b.Contains(BinaryName) {
		return nil, fmt.Errorf("--working-dir: %s has a directory named %s, which is the name of the uploaded binary; rename it or choose another working directory", o.WorkingDir, BinaryName)
	}
	for name, content := range o.Files {
		b.Add(name, content)
	}
	return b, nil
}

// Excludes reports whether the user has asked to leave out a file of the working directory dir.
func (b *Bundle) Excludes(dir, name string) bool {
	return slices.ContainsFunc(b.exclusions, func(e *exclusion) bool { return e.matches(name, stat(dir, name)) })
}

// Add adds a generated file.
func (b *Bundle) Add(name string, content []byte) {
	b.files[name] = file{content: content, size: int64(len(content)), mode: 0o644}
}

// Remove removes the user's files that selects accepts. It visits them in the order of their names.
func (b *Bundle) Remove(selects func(name, path string, size int64, mode fs.FileMode) bool) {
	for _, name := range slices.Sorted(maps.Keys(b.files)) {
		if f := b.files[name]; name != BinaryName && f.path != "" && selects(name, f.path, f.size, f.mode) {
			delete(b.files, name)
		}
	}
}

// Sizes returns the sizes of the user's files, by name.
func (b *Bundle) Sizes() map[string]int64 {
	sizes := map[string]int64{}
	for name, f := range b.files {
		if name != BinaryName && f.path != "" {
			sizes[name] = f.size
		}
	}
	return sizes
}

// WriteList lists the user's files with their sizes.
func (b *Bundle) WriteList(w io.Writer) {
	sizes := b.Sizes()
	fmt.Fprintf(w, "the upload has the binary and %s:\n", text.Count(len(sizes), "file"))
	for _, name := range slices.Sorted(maps.Keys(sizes)) {
		fmt.Fprintln(w, text.Safef("%11s  %s", text.Bytes(sizes[name]), name))
	}
}

// InputBytes returns the size of all files but the binary.
func (b *Bundle) InputBytes() int64 {
	_, total := b.Entries()
	return total - b.files[BinaryName].size
}

// Contains reports whether the bundle has a file or directory with this clean,
// slash-separated name.
func (b *Bundle) Contains(name string) bool {
	for have := range b.files {
		if within(have, name) {
			return true
		}
	}
	return false
}

// Entry is a top-level file or directory with its uncompressed size.
type Entry struct {
	Name string
	Size int64
}

// Entries returns the top-level entries, largest first, and their total size.
func (b *Bundle) Entries() (entries []Entry, total int64) {
	sizes := map[string]int64{}
	for name, f := range b.files {
		top, _, _ := strings.Cut(name, "/")
		sizes[top] += f.size
		total += f.size
	}
	for name, size := range sizes {
		entries = append(entries, Entry{name, size})
	}
	slices.SortFunc(entries, func(a, b Entry) int { return cmp.Or(cmp.Compare(b.Size, a.Size), cmp.Compare(a.Name, b.Name)) })
	return entries, total
}

// Digest hashes the names, modes and contents. It is much faster than WriteZip.
func (b *Bundle) Digest(ctx context.Context) (string, error) {
	return b.copyFiles(ctx, func(string, fs.FileMode) (io.Writer, error) { return io.Discard, nil })
}

// WriteZip writes the archive and returns the Digest of what it wrote.
func (b *Bundle) WriteZip(ctx context.Context, w io.Writer) (digest string, err error) {
	archive := zip.NewWriter(w)
	compressor, _ := flate.NewWriter(nil, flate.BestSpeed) // fails only for an invalid level
	archive.RegisterCompressor(zip.Deflate, func(w io.Writer) (io.WriteCloser, error) {
		compressor.Reset(w)
		return compressor, nil
	})
	digest, err = b.copyFiles(ctx, func(name string, mode fs.FileMode) (io.Writer, error) {
		header := &zip.FileHeader{Name: name, Method: zip.Deflate, Modified: time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC)}
		header.SetMode(mode)
		return archive.CreateHeader(header)
	})
	if err != nil {
		return "", err
	}
	return digest, archive.Close()
}

// copyFiles copies the files, sorted by name, to writers from create and returns their digest.
func (b *Bundle) copyFiles(ctx context.Context, create func(string, fs.FileMode) (io.Writer, error)) (string, error) {
	all := sha256.New()
	for _, name := range slices.Sorted(maps.Keys(b.files)) {
		if err := ctx.Err(); err != nil {
			return "", err
		}
		f, content := b.files[name], sha256.New()
		w, err := create(name, f.mode)
		if err != nil {
			return "", err
		}
		if err := f.copyTo(io.MultiWriter(w, content)); err != nil {
			return "", err
		}
		fmt.Fprintf(all, "%q %o %x\n", name, f.mode, content.Sum(nil))
	}
	return fmt.Sprintf("%.16x", all.Sum(nil)), nil
}

func (f file) copyTo(w io.Writer) error {
	if f.path == "" {
		_, err := w.Write(f.content)
		return err
	}
	r, err := os.Open(f.path)
	if err != nil {
		return err
	}
	defer r.Close()
	_, err = io.Copy(w, r)
	return err
}
