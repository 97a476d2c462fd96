package rows

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"io"

	"github.com/andybalholm/brotli"
	"github.com/klauspost/compress/gzip"
	"github.com/klauspost/compress/snappy"
	"github.com/klauspost/compress/zstd"
	"github.com/parquet-go/parquet-go/format"
	"github.com/pierrec/lz4/v4"
)

// parquetCodecs decompresses pages, never beyond the size in their header.
type parquetCodecs struct {
	gzip   gzip.Reader
	brotli *brotli.Reader
	zstd   *zstd.Decoder
}

func (c *parquetCodecs) close() {
	if c.zstd != nil {
		c.zstd.Close()
	}
}

// decompress fills dst, whose capacity must equal its length.
func (c *parquetCodecs) decompress(codec format.CompressionCodec, dst, src []byte) (err error) {
	var n int
	switch codec {
	case format.Uncompressed:
		n = copy(dst, src)
	case format.Snappy:
		if n, err = snappy.DecodedLen(src); n == len(dst) {
			_, err = snappy.Decode(dst, src)
		}
	case format.Gzip:
		if err = c.gzip.Reset(bytes.NewReader(src)); err == nil {
			n, err = readToEnd(&c.gzip, dst)
		}
	case format.Brotli:
		if c.brotli == nil {
			c.brotli = brotli.NewReader(nil)
		}
		if err = c.brotli.Reset(bytes.NewReader(src)); err == nil {
			n, err = readToEnd(c.brotli, dst)
		}
	case format.Zstd:
		if c.zstd == nil {
			if c.zstd, err = zstd.NewReader(nil, zstd.WithDecoderConcurrency(1), zstd.WithDecodeAllCapLimit(true)); err != nil {
				return err
			}
		}
		var out []byte
		out, err = c.zstd.DecodeAll(src, dst[:0])
		n = copy(dst, out)
	case format.Lz4, format.Lz4Raw:
		if codec == format.Lz4 && decodeHadoopLZ4(dst, src) {
			return nil
		}
		n, err = lz4.UncompressBlock(src, dst)
	default:
		return limitError{fmt.Errorf("%v compression is not supported; write the file with snappy or zstd", codec)}
	}
	if err != nil {
		return fmt.Errorf("cannot decompress a page: %w", err)
	}
	if n != len(dst) {
		return errPage
	}
	return nil
}

// readToEnd fills dst and reads once more, which verifies a checksum. It
// returns more than len(dst) if r has more.
func readToEnd(r io.Reader, dst []byte) (int, error) {
	n, err := io.ReadFull(r, dst)
	if err != nil {
		return n, err
	}
	extra, err := io.CopyN(io.Discard, r, 1)
	if err == io.EOF {
		err = nil
	}
	return n + int(extra), err
}

// decodeHadoopLZ4 reads blocks that each start with their two sizes. Some
// writers put a bare block under the same codec.
func decodeHadoopLZ4(dst, src []byte) bool {
	for len(src) >= 8 {
		size, stored := int(binary.BigEndian.Uint32(src)), int(binary.BigEndian.Uint32(src[4:]))
		if src = src[8:]; size > len(dst) || stored > len(src) {
			return false
		}
		if n, err := lz4.UncompressBlock(src[:stored], dst[:size]); err != nil || n != size {
			return false
		}
		dst, src = dst[size:], src[stored:]
	}
	return len(dst) == 0 && len(src) == 0
}
