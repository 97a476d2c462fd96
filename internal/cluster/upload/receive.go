package upload

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"syscall"

	"github.com/gofsdp/gofsdp/internal/base/atomicfile"
	"github.com/gofsdp/gofsdp/internal/base/diskspace"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/cluster/results"
)

var (
	// ErrNoSpace is in the errors about a head that cannot hold the inputs.
	ErrNoSpace = errors.New(text.NoRoomForInputs)
	errDamaged = errors.New(text.DamagedPart)
)

// Receive stores the parts that the client with the token sends. It listens and ends like results.Serve.
func Receive(ctx context.Context, host, dir, tokenDigest string, out io.Writer) error {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	s := store{dir}
	return results.ServeClient(ctx, host, filepath.Base(dir), tokenDigest, out, results.Routes{
		"GET " + results.ProbePath: s.list,
		"GET /space":               s.checkSpace,
		"PUT /part/{digest}":       s.put,
		"POST /discard":            s.discard, // the Role may not send DELETE through the pod proxy
	})
}

// store is the directory of one RayJob's parts.
type store struct{ dir string }

func (s store) list(w http.ResponseWriter, _ *http.Request) error {
	entries, err := os.ReadDir(s.dir)
	for _, e := range entries {
		fmt.Fprintln(w, e.Name())
	}
	return err
}

// checkSpace fails unless the disk has room for the missing parts and the unpacked files. The launcher's
// working directory, which gets the latter, will be beside this process's.
func (s store) checkSpace(_ http.ResponseWriter, r *http.Request) error {
	need, missingErr := strconv.ParseInt(r.FormValue("missing"), 10, 64)
	unpacked, unpackedErr := strconv.ParseInt(r.FormValue("unpacked"), 10, 64)
	if err := errors.Join(missingErr, unpackedErr); err != nil {
		return err
	}
	var parts, work syscall.Stat_t
	free, err := diskspace.Free(s.dir)
	if errors.Join(err, syscall.Stat(s.dir, &parts), syscall.Stat(".", &work)) != nil {
		return nil // put reports a full disk
	}
	if parts.Dev == work.Dev {
		need += unpacked
	}
	if free < need {
		return fmt.Errorf("%w: they need %s more in %s, and %s are free",
			ErrNoSpace, text.Bytes(need), filepath.Dir(s.dir), text.Bytes(free))
	}
	return nil
}

func (s store) put(w http.ResponseWriter, r *http.Request) error {
	part, err := io.ReadAll(http.MaxBytesReader(w, r.Body, partSize))
	if err != nil {
		return fmt.Errorf("%w: %w", errDamaged, err)
	}
	name := digest(part)
	if name != r.PathValue("digest") {
		return errDamaged
	}
	err = atomicfile.Write(filepath.Join(s.dir, name), part, 0o600)
	if errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) {
		return fmt.Errorf("%w: the disk of %s is full", ErrNoSpace, filepath.Dir(s.dir))
	}
	return err
}

// discard removes the directory. It renames it first, so that a part which is still on its way cannot be stored.
func (s store) discard(http.ResponseWriter, *http.Request) error {
	if renamed := s.dir + ".discarded"; os.Rename(s.dir, renamed) == nil {
		return os.RemoveAll(renamed)
	}
	return os.RemoveAll(s.dir) // a full disk can prevent a rename
}
