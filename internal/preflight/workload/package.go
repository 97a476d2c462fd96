package workload

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"

	"github.com/gofsdp/gofsdp/internal/base/atomicfile"
	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/preflight/bundle"
)

var defaultPackageName = lazyregexp.New(`^gofsdp-[0-9a-f]{12}\.zip$`)

// NewPackage selects the files of a package and lists the largest in log. It leaves out
// the default storage path, earlier packages, and the output file, which may be "".
func NewPackage(o bundle.Options, output string, log io.Writer) (*bundle.Bundle, error) {
	o.Omit = append(slices.Clone(o.Omit), "runs")
	if output != "" {
		if filepath.Ext(output) != ".zip" {
			return nil, fmt.Errorf("--out: %q must end in .zip, or Ray will not unpack it", output)
		}
		absolute, err := filepath.Abs(output)
		if err != nil {
			return nil, err
		}
		o.Omit = append(o.Omit, absolute)
	}
	existing, _ := os.ReadDir(o.WorkingDir) // bundle.New reports any error
	for _, file := range existing {
		if defaultPackageName.MatchString(file.Name()) {
			o.Omit = append(o.Omit, file.Name())
		}
	}
	files, err := bundle.New(o)
	if err != nil {
		return nil, err
	}
	for _, warning := range files.Warnings {
		fmt.Fprintln(log, "warning:", warning)
	}
	if names := files.DeadLinks(); len(names) > 0 {
		return nil, fmt.Errorf("the package would lack %s, such as %s, whose target is missing%s", text.Count(len(names), "link"), names[0],
			text.Remedies("restore the target", "pass --exclude "+text.ShellJoin("./"+names[0])))
	}
	for _, note := range files.LeftOutNotes() {
		fmt.Fprintln(log, note+"; to add one, pass --include PATH")
	}
	const maxListed = 20
	entries, total := files.Entries()
	fmt.Fprintf(log, "packaging %s:\n", text.Bytes(total))
	for _, e := range entries[:min(len(entries), maxListed)] {
		fmt.Fprintf(log, "%11s  %s\n", text.Bytes(e.Size), e.Name)
	}
	if more := len(entries) - maxListed; more > 0 {
		fmt.Fprintf(log, "and %d more\n", more)
	}
	return files, nil
}

// WritePackage writes the zip and returns its path. The default name depends on the
// contents, because Ray caches packages by URL.
func WritePackage(ctx context.Context, files *bundle.Bundle, output string) (string, error) {
	if output == "" {
		digest, err := files.Digest(ctx)
		if err != nil {
			return "", err
		}
		output = fmt.Sprintf("gofsdp-%.12s.zip", digest)
	}
	err := atomicfile.WriteOutput(output, atomicfile.Kind{Name: "a zip file", Signature: "PK"}, func(f *os.File) error {
		_, err := files.WriteZip(ctx, f)
		return err
	})
	if err != nil {
		return "", fmt.Errorf("writing %s: %w", output, err)
	}
	return output, nil
}
