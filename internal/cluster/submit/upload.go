package submit

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"syscall"

	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/preflight/bundle"
	"github.com/gofsdp/gofsdp/ray"
)

// Upload stores the bundle on the cluster, unless it is there, and returns its URI.
func Upload(ctx context.Context, c *ray.Client, b *bundle.Bundle, out io.Writer) (uri string, err error) {
	if err := probe(ctx, c); err != nil {
		return "", err
	}
	var archive []byte
	compress := sync.OnceValues(func() (digest string, err error) {
		archive, digest, err = buildArchive(ctx, b)
		return digest, err
	})
	debug.FreeOSMemory() // or the archive would add to an earlier one, and to the garbage of the checks
	var digest string
	if _, size := b.Entries(); size > 2*ray.MaxPackageSize {
		digest, err = compress() // stops at the limit, whereas hashing would read everything
	} else {
		digest, err = b.Digest(ctx)
	}
	if errors.Is(err, errTooLarge) {
		err = explainTooLarge(b, err)
	}
	if err != nil {
		return "", exit.User(err)
	}
	uri, err = c.EnsurePackage(ctx, digest, func() ([]byte, error) {
		if written, err := compress(); err != nil {
			return nil, err
		} else if written != digest {
			// Nodes cache packages by name, so the name must match the content.
			return nil, exit.User(errors.New("a file in the working directory changed while it was read; try again, or leave the file out with --exclude"))
		}
		fmt.Fprintf(out, "uploading %s to %s\n", text.Bytes(int64(len(archive))), c.Address)
		return archive, nil
	})
	switch {
	case errors.Is(err, errTooLarge):
		return "", exit.User(explainTooLarge(b, err))
	case StatusCode(err) == http.StatusRequestEntityTooLarge:
		return "", exit.User(rewordedError{explainProxyLimit(c, b, len(archive)), err})
	case redirected(err):
		return "", exit.User(fmt.Errorf("uploading to %s: %w", c.Address, err))
	case len(archive) > 0 && (errors.Is(err, syscall.EPIPE) || errors.Is(err, syscall.ECONNRESET)):
		return "", fmt.Errorf("uploading to %s: %w; try again. If a proxy limits the size of requests, %s", c.Address, err, proxyLimitFix)
	case err != nil:
		return "", fmt.Errorf("uploading to %s: %w", c.Address, err)
	}
	return uri, nil
}

// rewordedError has the text of its error, and keeps the cause for StatusCode.
type rewordedError struct {
	error
	cause error
}

func (e rewordedError) Unwrap() error { return e.cause }

// checkSize verifies that the files are readable and that Ray accepts their archive.
func checkSize(b *bundle.Bundle) (err error) {
	if _, size := b.Entries(); size > ray.MaxPackageSize*9/10 { // leaves room for the archive's headers
		_, err = b.WriteZip(context.Background(), &limitedWriter{Writer: io.Discard})
	} else {
		_, err = b.Digest(context.Background())
	}
	if errors.Is(err, errTooLarge) {
		return explainTooLarge(b, err)
	}
	return err
}

var errTooLarge = fmt.Errorf("the upload exceeds Ray's limit of %d MiB after compression", ray.MaxPackageSize>>20)

// buildArchive returns the bundle's zip and its digest. It compresses into a temporary file,
// because a growing buffer would take several times the archive's size.
func buildArchive(ctx context.Context, b *bundle.Bundle) (archive []byte, digest string, _ error) {
	file, err := os.CreateTemp("", "gofsdp-*.zip")
	if err != nil {
		return nil, "", fmt.Errorf("%w; set TMPDIR to a writable directory", err)
	}
	defer file.Close()
	os.Remove(file.Name())
	w := &limitedWriter{Writer: file}
	if digest, err = b.WriteZip(ctx, w); err != nil {
		return nil, "", err
	}
	archive = make([]byte, w.size)
	_, err = file.ReadAt(archive, 0)
	return archive, digest, err
}

// limitedWriter rejects more than Ray accepts.
type limitedWriter struct {
	io.Writer
	size int
}

func (w *limitedWriter) Write(p []byte) (int, error) {
	if w.size += len(p); w.size > ray.MaxPackageSize {
		return 0, errTooLarge
	}
	return w.Writer.Write(p)
}

const proxyLimitFix = "raise its limit to 100 MiB (for ingress-nginx, the annotation nginx.ingress.kubernetes.io/proxy-body-size: 100m), or use a port-forward: " + portForward

// explainProxyLimit explains HTTP 413 for an archive that Ray itself would accept. It
// suggests leaving files out only if they, not the binary, are most of the upload.
func explainProxyLimit(c *ray.Client, b *bundle.Bundle, size int) error {
	err := fmt.Errorf("a proxy at %s rejects the upload of %s as too large; %s", c.Address, text.Bytes(int64(size)), proxyLimitFix)
	entries, total := b.Entries()
	if slices.ContainsFunc(entries, func(e bundle.Entry) bool { return e.Name == bundle.BinaryName && e.Size > total/2 }) {
		return err
	}
	return explainTooLarge(b, err)
}

func explainTooLarge(b *bundle.Bundle, err error) error {
	entries, _ := b.Entries()
	var largest []string
	for _, e := range entries[:min(3, len(entries))] {
		largest = append(largest, fmt.Sprintf("%s (%s)", e.Name, text.Bytes(e.Size)))
	}
	return fmt.Errorf("%w; the largest entries are %s\n"+
		"Leave files out with --exclude PATH, or put large inputs on S3 or a shared volume, and name them there", err, strings.Join(largest, ", "))
}
