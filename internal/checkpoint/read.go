package checkpoint

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sync/errgroup"

	"github.com/gofsdp/gofsdp/internal/checkpoint/hf"
	"github.com/gofsdp/gofsdp/internal/data/chat"
	"github.com/gofsdp/gofsdp/internal/data/tokenizer"
	"github.com/gofsdp/gofsdp/internal/storage/hfcache"
	"github.com/gofsdp/gofsdp/internal/storage/store"
	"github.com/gofsdp/gofsdp/model"
)

// ErrChecksum marks a block of tensor data that differs from what was saved.
var ErrChecksum = errors.New("checksum mismatch")

// ReadAt fills dst from a file of a checkpoint.
type ReadAt func(name string, offset int64, dst []byte) error

// InDir reads from the checkpoint in dir.
func InDir(ctx context.Context, dir string) ReadAt {
	return func(name string, offset int64, dst []byte) error {
		return store.ReadAt(ctx, store.Join(dir, name), offset, dst)
	}
}

// Reader reads any range of a checkpoint's tensors and verifies each block that it
// touches. It holds one block in memory and is not safe for concurrent use.
type Reader struct {
	readAt  ReadAt
	tensors map[string][]located
	block   []float32
	cached  *uint32 // the checksum entry of the block in memory
}

type located struct {
	Range
	file string
}

// NewReader returns a reader of the checkpoint that m describes.
func NewReader(m *Manifest, readAt ReadAt) *Reader {
	r := &Reader{readAt: readAt, tensors: map[string][]located{}, block: make([]float32, BlockLen)}
	for _, f := range m.Files {
		for _, x := range f.Ranges {
			r.tensors[x.Tensor] = append(r.tensors[x.Tensor], located{x, f.Name})
		}
	}
	return r
}

// Has reports whether the checkpoint holds any part of a tensor.
func (r *Reader) Has(tensor string) bool { return len(r.tensors[tensor]) > 0 }

// Read fills dst with a tensor's elements, starting at element first.
func (r *Reader) Read(tensor string, first int, dst []float32) error {
	ranges := r.tensors[tensor]
	for len(dst) > 0 {
		i := slices.IndexFunc(ranges, func(x located) bool { return x.First <= first && first < x.First+x.Len })
		if i < 0 {
			return fmt.Errorf("the checkpoint lacks element %d of %s", first, tensor)
		}
		at := first - ranges[i].First
		if n := min(BlockLen, ranges[i].Len-at); at%BlockLen == 0 && n <= len(dst) { // a whole block needs no copy
			if err := r.readBlock(ranges[i], at/BlockLen, dst[:n]); err != nil {
				return err
			}
			first, dst = first+n, dst[n:]
			continue
		}
		if err := r.load(ranges[i], at/BlockLen); err != nil {
			return err
		}
		n := copy(dst, r.block[at%BlockLen:])
		first, dst = first+n, dst[n:]
	}
	return nil
}

func (r *Reader) load(x located, block int) error {
	if r.cached == &x.CRC[block] {
		return nil
	}
	r.cached, r.block = nil, r.block[:min(BlockLen, x.Len-block*BlockLen)]
	if err := r.readBlock(x, block, r.block); err != nil {
		return err
	}
	r.cached = &x.CRC[block]
	return nil
}

// readBlock fills dst, which has the block's length, and verifies it.
func (r *Reader) readBlock(x located, block int, dst []float32) error {
	offset := x.Offset + 4*int64(block)*BlockLen
	if err := r.readAt(x.file, offset, asBytes(dst)); err != nil {
		return fmt.Errorf("reading %s: %w", x.file, err)
	}
	if checksum(asBytes(dst)) != x.CRC[block] {
		return fmt.Errorf("%s is corrupt: %w in %s, in the block at byte %d", x.file, ErrChecksum, x.Tensor, offset)
	}
	return nil
}

// Verify checks every byte of the checkpoint in dir and returns its manifest.
func Verify(ctx context.Context, dir string) (*Manifest, error) {
	return verifyFiles(ctx, dir, verifyFile)
}

// VerifyHeaders is Verify without the tensor data, which a Reader checks as it reads.
func VerifyHeaders(ctx context.Context, dir string) (*Manifest, error) {
	return verifyFiles(ctx, dir, verifyHead)
}

func verifyFiles(ctx context.Context, dir string, verify func(context.Context, string, File) error) (*Manifest, error) {
	m, err := Load(ctx, dir)
	if err != nil {
		return nil, err
	}
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(verifyStreams)
	for _, f := range m.Files {
		group.Go(func() error { return verify(ctx, dir, f) })
	}
	if err := group.Wait(); err != nil {
		return nil, err
	}
	return m, nil
}

// verifyStreams files are read at once: one stream does not saturate network storage.
const verifyStreams = 8

func verifyFile(ctx context.Context, dir string, f File) error {
	if err := verifyHead(ctx, dir, f); err != nil || len(f.Ranges) == 0 {
		return err
	}
	r := NewReader(&Manifest{}, InDir(ctx, dir))
	for _, x := range f.Ranges {
		for block := range x.CRC {
			if err := cmp.Or(ctx.Err(), r.load(located{x, f.Name}, block)); err != nil {
				return fmt.Errorf("%s: %w", dir, err)
			}
		}
	}
	return nil
}

// verifyHead checks a file's size and its bytes outside any range.
func verifyHead(ctx context.Context, dir string, f File) error {
	path := store.Join(dir, f.Name)
	file, size, err := store.Open(ctx, path)
	if err != nil {
		return err
	}
	defer file.Close()
	if size != f.Bytes {
		return fmt.Errorf("%s has %d bytes, but the manifest lists %d", path, size, f.Bytes)
	}
	head, h := f.Bytes, crc32.New(castagnoli)
	if len(f.Ranges) > 0 {
		head = f.Ranges[0].Offset
	}
	if _, err := io.CopyN(h, file, head); err != nil {
		return fmt.Errorf("reading %s: %w", path, err)
	}
	if h.Sum32() != f.CRC {
		return fmt.Errorf("%s is corrupt: checksum mismatch in its first %d bytes", path, head)
	}
	return nil
}

// Model returns the architecture of the checkpoint in dir.
func Model(ctx context.Context, dir string) (model.Config, error) {
	path := store.Join(dir, "config.json")
	content, err := store.ReadFile(ctx, path)
	if err != nil {
		return model.Config{}, err
	}
	return model.ParseConfig(content, path)
}

// CopyCompanions copies a checkpoint's config and tokenizer files to a temporary directory,
// which the caller removes, also after an error.
func CopyCompanions(m *Manifest, readAt ReadAt) (dir string, err error) {
	const chunk = 4 * BlockLen // the largest read that a ReadAt must serve
	dir, err = os.MkdirTemp("", "gofsdp-model-")
	for _, f := range m.Files {
		if err != nil || len(f.Ranges) > 0 {
			continue
		}
		content := make([]byte, f.Bytes)
		for at := 0; at < len(content); at += chunk {
			if err := readAt(f.Name, int64(at), content[at:min(at+chunk, len(content))]); err != nil {
				return dir, fmt.Errorf("reading %s: %w", f.Name, err)
			}
		}
		err = os.WriteFile(filepath.Join(dir, f.Name), content, 0o666)
	}
	return dir, err
}

// Export streams the weights of the checkpoint in dir into a Hugging Face directory.
// state is the prefix of the weights. x gives their type and rounding, the extra files and any Source.
// Its Weight, if set, reads the parameters that the checkpoint lacks.
func Export(ctx context.Context, dir, state, out string, x hf.Export) error {
	m, err := VerifyHeaders(ctx, dir)
	if err != nil {
		return err
	}
	cfg, err := Model(ctx, dir)
	if err != nil {
		return err
	}
	r := NewReader(m, InDir(ctx, dir))
	x.Config = cfg
	x.From = dir
	x.Layout = m.Layout
	readFrozen := x.Weight
	x.Weight = func(param string, first int, dst []float32) error {
		if readFrozen != nil && !r.Has(States[0]+param) {
			return readFrozen(param, first, dst)
		}
		return cmp.Or(ctx.Err(), r.Read(state+param, first, dst))
	}
	if store.IsURI(dir) {
		x.From, err = CopyCompanions(m, InDir(ctx, dir))
		defer os.RemoveAll(x.From)
		if err != nil {
			return err
		}
	}
	if !m.HasStopTokens {
		x.StopTokens = templateStopTokens(x.From)
	}
	return WriteModel(ctx, out, x)
}

// WriteModel writes a Hugging Face directory to out, which may be an s3:// URI.
func WriteModel(ctx context.Context, out string, x hf.Export) error {
	if store.IsURI(out) {
		return exportToS3(ctx, out, x)
	}
	return hf.WriteHuggingFace(out, x)
}

// templateStopTokens returns the token that ends a reply in the chat template of dir.
// A model without a usable tokenizer and template was not trained on chats, and has none.
func templateStopTokens(dir string) []int32 {
	template, err := chat.Load(dir)
	if err != nil {
		return nil
	}
	tok, err := tokenizer.Load(filepath.Join(dir, hfcache.TokenizerFile))
	if err != nil {
		return nil
	}
	return template.StopTokens(tok)
}
