package pack

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io/fs"
	"os"
	"path/filepath"
	"testing"
)

const golden1 = "testdata/format1.tokens"

func parseTokenFile(b []byte) (*File, error) {
	t := new(File)
	return t, t.parse(context.Background(), b)
}

func TestEveryDamagedBitIsNoticed(t *testing.T) {
	whole, err := os.ReadFile(golden1)
	must(t, err)
	for at := range whole {
		for bit := range 8 {
			b := bytes.Clone(whole)
			b[at] ^= 1 << bit
			if _, err := parseTokenFile(b); !errors.Is(err, ErrDamaged) && !errors.Is(err, errNewer) {
				t.Fatalf("bit %d of byte %d flipped: %v", bit, at, err)
			}
		}
	}
	for n := range whole {
		if _, err := parseTokenFile(whole[:n:n]); !errors.Is(err, ErrDamaged) {
			t.Fatalf("cut to %d bytes: %v", n, err)
		}
	}
	if _, err := parseTokenFile(append(bytes.Clone(whole), 0)); !errors.Is(err, ErrDamaged) {
		t.Fatalf("one byte more: %v", err)
	}
}

func TestOpeningATokenFileNamesWhatIsWrong(t *testing.T) {
	whole, err := os.ReadFile(golden1)
	must(t, err)
	path, key := filepath.Join(t.TempDir(), "file"), [32]byte(whole[40:])
	must(t, os.WriteFile(path, whole, 0o644))
	_, err = Open(t.Context(), path, [32]byte{1}, false)
	wantError(t, err, path, "damaged", "its key is")
	_, err = Open(t.Context(), path+".none", key, false)
	if !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("a missing file gives %v", err)
	}
	must(t, os.Truncate(path, 5))
	_, err = Open(t.Context(), path, key, false)
	wantError(t, err, path, "5 bytes are less than a header")
}

func TestANewerFormatIsRefusedByName(t *testing.T) {
	b := Header{Width: 2, Key: [32]byte{}}.append(nil)
	binary.LittleEndian.PutUint32(b[8:], 4)
	_, err := readHeader(b, headerSize)
	wantError(t, err, "newer format: format 4, this program reads up to format 3")
}

func FuzzTokenFile(f *testing.F) {
	whole, err := os.ReadFile(golden1)
	must(f, err)
	f.Add(whole, true)
	f.Add(whole[:headerSize], true)
	f.Add(Header{Width: 4, Documents: 1 << 60, tokens: 1 << 62}.append(nil), false)
	f.Fuzz(func(t *testing.T, b []byte, mend bool) {
		// With the checksums mended the checks behind them are reached.
		if mend && len(b) >= headerSize {
			b = bytes.Clone(b)
			mendSums(b)
		}
		parsed, err := parseTokenFile(b)
		if err != nil {
			return
		}
		// What was accepted can be read as a whole.
		for doc := range parsed.Documents {
			parsed.Copy(make([]int32, parsed.Length(int32(doc))), int32(doc), 0)
		}
		if !mend && !bytes.Equal(parsed.Header.append(nil)[:80], b[:80]) {
			t.Errorf("the header is not what was read: %+v", parsed.Header)
		}
	})
}

// mendSums makes the checksums of a token file right where its sizes allow.
func mendSums(b []byte) {
	le := binary.LittleEndian
	sum := func() { le.PutUint32(b[headerSize-4:], crc32.Checksum(b[:headerSize-4], castagnoli)) }
	sum()
	h, err := readHeader(b, int64(len(b)))
	if err != nil {
		return
	}
	le.PutUint32(b[72:], crc32.Checksum(b[headerSize:h.indexAt()], castagnoli))
	le.PutUint32(b[76:], crc32.Checksum(b[h.indexAt():], castagnoli))
	sum()
}
