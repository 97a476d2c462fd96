package checkpoint

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"
	"unsafe"

	"github.com/gofsdp/gofsdp/internal/base/atomicfile"
	"github.com/gofsdp/gofsdp/internal/base/finitejson"
	"github.com/gofsdp/gofsdp/internal/safetensors"
	"github.com/gofsdp/gofsdp/internal/storage/store"
)

// Source returns n elements of a tensor, starting at element first. n is at most
// BlockLen. The result is used only until the next call.
type Source func(tensor string, first, n int) ([]float32, error)

// ShardName returns the name of a rank's shard.
func ShardName(rank int) string { return fmt.Sprintf("rank-%05d.safetensors", rank) }

// asBytes views x in the machine's byte order, which is little-endian on all
// supported platforms.
func asBytes(x []float32) []byte {
	return unsafe.Slice((*byte)(unsafe.Pointer(unsafe.SliceData(x))), 4*len(x))
}

// WriteShard streams ranges from src, in order, and returns the manifest's entry.
func WriteShard(w io.Writer, name string, ranges []Range, src Source) (File, error) {
	entries := make([]safetensors.Entry, len(ranges))
	for i, r := range ranges {
		entries[i] = safetensors.Entry{Name: r.Tensor, DType: safetensors.F32, Shape: []int64{int64(r.Len)}}
	}
	header, err := safetensors.Header(entries, nil)
	if err != nil {
		return File{}, err
	}
	f, err := WriteFile(w, name, header)
	if err != nil {
		return f, err
	}
	for _, r := range ranges {
		r.Offset, r.CRC = f.Bytes, nil
		for at := 0; at < r.Len; at += BlockLen {
			block, err := src(r.Tensor, r.First+at, min(BlockLen, r.Len-at))
			if err == nil {
				_, err = w.Write(asBytes(block))
			}
			if err != nil {
				return f, err
			}
			r.CRC = append(r.CRC, checksum(asBytes(block)))
		}
		f.Bytes, f.Ranges = f.Bytes+4*int64(r.Len), append(f.Ranges, r)
	}
	return f, nil
}

// WriteFile writes a file without tensors and returns the manifest's entry.
func WriteFile(w io.Writer, name string, content []byte) (File, error) {
	_, err := w.Write(content)
	return File{Name: name, Bytes: int64(len(content)), CRC: checksum(content)}, err
}

// Commit turns staging, whose files are synced, into a durable checkpoint in the same
// parent directory. On S3, staging already has the checkpoint's name.
func Commit(ctx context.Context, staging string, m Manifest) error {
	m.Format, m.Created = Format, time.Now()
	slices.SortFunc(m.Files, func(a, b File) int { return strings.Compare(a.Name, b.Name) })
	body, err := finitejson.Marshal(m)
	if err != nil {
		return err
	}
	content := fmt.Appendf(nil, "{\"crc32c\":%d,\"manifest\":%s}\n", checksum(body), body)
	if store.IsURI(staging) {
		_, err := store.Put(ctx, store.Join(staging, ManifestFile), store.IfAbsent, content)
		return err
	}
	if err := atomicfile.Write(filepath.Join(staging, ManifestFile), content, 0o666); err != nil {
		return err
	}
	parent := filepath.Dir(staging)
	if err := os.Rename(staging, filepath.Join(parent, Name(m.Step))); err != nil {
		return err
	}
	return atomicfile.SyncDir(parent)
}
