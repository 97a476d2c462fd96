package submit

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"

	"github.com/gofsdp/gofsdp/internal/bundle"
	"github.com/gofsdp/gofsdp/internal/exit"
	"github.com/gofsdp/gofsdp/internal/text"
	"github.com/gofsdp/gofsdp/ray"
)

// Upload stores the bundle on the cluster, unless it is there, and returns its URI.
func Upload(ctx context.Context, c *ray.Client, b *bundle.Bundle, out io.Writer) (uri string, err error) {
	if err := probe(ctx, c); err != nil {
		return "", err
	}
	var archive packageBuffer
	compress := sync.OnceValues(func() (string, error) { return b.WriteZip(ctx, &archive) })
	var digest string
	if mayExceedLimit(b) {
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
	case hasStatus(err, http.StatusRequestEntityTooLarge):
		return "", exit.User(explainTooLarge(b, fmt.Errorf("the upload exceeds the limit of the dashboard or proxy at %s", c.Address)))
	case err != nil:
		return "", fmt.Errorf("uploading to %s: %w", c.Address, err)
	}
	return uri, nil
}

// checkSize verifies that the files are readable and that Ray accepts their archive.
func checkSize(b *bundle.Bundle) (err error) {
	if mayExceedLimit(b) {
		_, err = b.WriteZip(context.Background(), new(packageBuffer))
	} else {
		_, err = b.Digest(context.Background())
	}
	if errors.Is(err, errTooLarge) {
		return explainTooLarge(b, err)
	}
	return err
}

// mayExceedLimit leaves room for the archive's headers.
func mayExceedLimit(b *bundle.Bundle) bool {
	_, size := b.Entries()
	return size > ray.MaxPackageSize/2
}

var errTooLarge = fmt.Errorf("the upload exceeds Ray's limit of %d MiB after compression", ray.MaxPackageSize>>20)

// packageBuffer is a buffer that rejects more than Ray accepts.
type packageBuffer []byte

func (b *packageBuffer) Write(p []byte) (int, error) {
	if len(*b)+len(p) > ray.MaxPackageSize {
		return 0, errTooLarge
	}
	*b = append(*b, p...)
	return len(p), nil
}

func explainTooLarge(b *bundle.Bundle, err error) error {
	entries, _ := b.Entries()
	var largest []string
	for _, e := range entries[:min(3, len(entries))] {
		largest = append(largest, fmt.Sprintf("%s (%s)", e.Name, text.Bytes(e.Size)))
	}
	return fmt.Errorf("%w; the largest entries are %s\n"+
		"Leave files out with --exclude PATH. Stage large data on every worker, on a shared volume or with\n"+
		"kubectl cp DATA WORKER_POD:/tmp/data, and give its absolute path in data.path or model", err, strings.Join(largest, ", "))
}
