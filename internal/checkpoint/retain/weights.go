package retain

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/gofsdp/gofsdp/internal/checkpoint/hf"
	"github.com/gofsdp/gofsdp/internal/safetensors"
	"github.com/gofsdp/gofsdp/internal/storage/hfcache"
	"github.com/gofsdp/gofsdp/model"
)

// Weights keeps a model's weight files open, so they can be read after they are removed or replaced. Until
// then they take no memory. A program can still overwrite them in place, which Use detects.
type Weights struct {
	// Digest, if set, is the weights' hf.Weights.Digest. Use then accepts files that were only touched.
	Digest string

	dir     string
	weights *hf.Weights
	files   []openFile
}

type openFile struct {
	*os.File
	opened unix.Stat_t
}

// OpenWeights is hf.OpenWeights for later use.
func OpenWeights(dir string, cfg model.Config) (_ *Weights, err error) {
	w := &Weights{dir: dir}
	if w.weights, err = hf.OpenWeights(dir, cfg); err != nil {
		return nil, err
	}
	if err := w.openFiles(); err != nil {
		return nil, errors.Join(err, w.Close())
	}
	return w, nil
}

func (w *Weights) openFiles() (err error) {
	names := []string{safetensors.SingleFile}
	if !hfcache.In(w.dir)(names[0]) {
		if names, err = hfcache.Shards(w.dir); err != nil {
			return err
		}
	}
	for _, name := range names {
		var f openFile
		if f.File, err = os.Open(filepath.Join(w.dir, name)); err != nil {
			return err
		}
		err = unix.Fstat(int(f.Fd()), &f.opened)
		w.files = append(w.files, f)
		if err != nil {
			return fmt.Errorf("%s: %w", f.Name(), err)
		}
	}
	return nil
}

// Use calls use with the weights. It fails if they have been overwritten, before or during the call.
// Of the tensors outside the decoder it checks only the files' sizes; see hf.Weights.DigestLayout.
func (w *Weights) Use(ctx context.Context, use func(*hf.Weights) error) error {
	if err := w.verify(ctx); err != nil {
		return err
	}
	if err := use(w.weights); err != nil {
		return err
	}
	return w.verify(ctx)
}

// verify reads the weights only if a file's change time has moved, as it does with any write, but also with
// a removal. Without a digest, the modification time decides.
func (w *Weights) verify(ctx context.Context) error {
	changed := false
	stats := make([]unix.Stat_t, len(w.files))
	for i, f := range w.files {
		now := &stats[i]
		if err := unix.Fstat(int(f.Fd()), now); err != nil { // as after a removal on NFS
			return w.lost(fmt.Sprint("cannot be read any more: ", err))
		}
		// Reading beyond the end of a mapped file would kill the process.
		if now.Size != f.opened.Size || w.Digest == "" && now.Mtim != f.opened.Mtim {
			return w.lost("were overwritten during the run")
		}
		changed = changed || now.Ctim != f.opened.Ctim
	}
	if !changed || w.Digest == "" {
		return nil
	}
	digest, err := w.weights.Digest(ctx)
	if err != nil {
		return err
	} else if digest != w.Digest {
		return w.lost("were overwritten during the run")
	}
	for i := range w.files {
		w.files[i].opened = stats[i]
	}
	return nil
}

func (w *Weights) lost(how string) error {
	return fmt.Errorf("model: the weights in %s %s; restore them, and resume the run or use gofsdp checkpoint export", w.dir, how)
}

// Close closes the files. w may be nil.
func (w *Weights) Close() error {
	if w == nil {
		return nil
	}
	errs := []error{w.weights.Close()}
	for _, f := range w.files {
		errs = append(errs, f.Close())
	}
	w.files = nil
	return errors.Join(errs...)
}
