package checkreport

import (
	"archive/tar"
	"bytes"
	"cmp"
	"compress/gzip"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/gofsdp/gofsdp/internal/base/redact"
)

const (
	// filePrefix starts a log line with a file's name and its gzipped content in base64.
	filePrefix = "gofsdp-file: "
	// maxFileBytes is how much of a file is kept, half from each end.
	maxFileBytes = 16 << 20
)

// Files holds the content of a report's files by name.
type Files map[string][]byte

func withoutCredentials(name string, content []byte) []byte {
	if filepath.Ext(name) == ".json" {
		return redact.JSON(content)
	}
	var clean []byte
	for line := range bytes.Lines(content) { // most lines then skip redact's regular expressions
		clean = append(clean, redact.Text(string(line))...)
	}
	return clean
}

func encodeFile(out io.Writer, name string, content []byte) error {
	if content = withoutCredentials(name, content); len(content) > maxFileBytes {
		content = fmt.Appendf(nil, "%s\n[%d bytes omitted]\n%s", content[:maxFileBytes/2],
			len(content)-maxFileBytes, content[len(content)-maxFileBytes/2:])
	}
	var packed bytes.Buffer
	z := gzip.NewWriter(&packed)
	if _, err := z.Write(content); err != nil {
		return err
	}
	if err := z.Close(); err != nil {
		return err
	}
	_, err := fmt.Fprintf(out, "%s%s %s\n", filePrefix, name, base64.StdEncoding.EncodeToString(packed.Bytes()))
	return err
}

// Extract adds the files in whole lines of Collect's output to f, and returns the other lines.
// A damaged file becomes a warning among them.
func (f Files) Extract(log string) string {
	var rest strings.Builder
	for line := range strings.Lines(log) {
		if encoded, ok := strings.CutPrefix(line, filePrefix); !ok {
			rest.WriteString(line)
		} else if err := f.decodeFile(encoded); err != nil {
			fmt.Fprintf(&rest, "warning: the job's log has a damaged file: %v\n", err)
		}
	}
	return rest.String()
}

func (f Files) decodeFile(line string) error {
	name, encoded, _ := strings.Cut(line, " ")
	if name != doctorFile && !slices.Contains(checkFiles, name) {
		return fmt.Errorf("unexpected name %.40q", name)
	}
	z, err := gzip.NewReader(base64.NewDecoder(base64.StdEncoding, strings.NewReader(encoded)))
	var content []byte
	if err == nil {
		content, err = io.ReadAll(io.LimitReader(z, 2*maxFileBytes))
	}
	if err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	f[name] = content
	return nil
}

// WriteArchive writes the files, without credentials, to a new .tar.gz in dir and returns its path.
func (f Files) WriteArchive(dir string) (string, error) {
	if err := os.MkdirAll(dir, 0o777); err != nil {
		return "", err
	}
	first := time.Now().UTC().Format("gpu-check-20060102-150405")
	for name, n := first, 2; ; name, n = fmt.Sprintf("%s-%d", first, n), n+1 {
		path := filepath.Join(dir, name+".tar.gz")
		file, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o666)
		if errors.Is(err, os.ErrExist) {
			continue
		} else if err != nil {
			return "", err
		}
		if err := cmp.Or(f.pack(file, name), file.Close()); err != nil {
			return "", errors.Join(err, os.Remove(path))
		}
		return path, nil
	}
}

func (f Files) pack(w io.Writer, folder string) error {
	z := gzip.NewWriter(w)
	archive := tar.NewWriter(z)
	for _, name := range slices.Sorted(maps.Keys(f)) {
		content := withoutCredentials(name, f[name])
		if err := archive.WriteHeader(&tar.Header{Name: folder + "/" +
			name, Mode: 0o644, Size: int64(len(content)), ModTime: time.Now().Truncate(time.Second)}); err != nil {
			return err
		}
		if _, err := archive.Write(content); err != nil {
			return err
		}
	}
	return cmp.Or(archive.Close(), z.Close())
}
