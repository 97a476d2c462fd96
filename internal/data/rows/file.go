package rows

import (
	"bufio"
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/klauspost/compress/gzip"
	"github.com/klauspost/compress/zstd"
	"github.com/tidwall/gjson"

	"github.com/gofsdp/gofsdp/internal/base/textfile"
)

// The file formats.
const (
	Text    = "text"
	JSONL   = "jsonl"
	JSON    = "json"
	CSV     = "csv"
	TSV     = "tsv"
	Parquet = "parquet"
	Arrow   = "arrow"
	XLSX    = "xlsx"
)

// BOM is the UTF-8 byte order mark.
const BOM = "\uFEFF"

const (
	sniffBytes    = 64 << 10 // prefix examined to detect the format
	maxExpansion  = 500      // decompressed bytes per file byte, beyond MaxRowBytes
	maxZstdWindow = 128 << 20
)

var errExpansion = fmt.Errorf("the data expands to more than %d times the file's size; if that is expected, store it as uncompressed text or JSONL", maxExpansion)

func expansionLimit(size int64) int64 { return max(MaxRowBytes, maxExpansion*size) }

// File reads a file's decompressed contents, without a byte order mark and with
// UTF-16 converted to UTF-8.
type File struct {
	Compression string // "gzip", "zstd" or empty
	HadBOM      bool   // a UTF-8 byte order mark was removed

	path     string
	size     int64
	modified time.Time
	source   Source
	file     io.ReaderAt
	local    *os.File // nil for a remote file
	utf16    bool     // so the file cannot be sampled by offset
	zstd     *zstd.Decoder
	text     *bufio.Reader

	binaries    map[string][][]byte
	corrections []string
	lacksHeader bool
	partial     bool // see HasAllValues

	repeatedHeaders int

	joinedText  io.Reader // see Parts.JoinsText; nil before the first Read
	textExtract *os.File
}

// Open opens a file. The caller closes it.
func Open(path string) (*File, error) { return Source{Path: path}.Open() }

// decode stacks the decoders that the first bytes call for.
func (f *File) decode() (err error) {
	f.text = bufio.NewReaderSize(f.stream(), int(min(f.size+1, sniffBytes)))
	var r io.Reader
	switch {
	case f.startsWith("\x1f\x8b"):
		f.Compression = "gzip"
		r, err = gzip.NewReader(f.text)
	case f.startsWith("\x28\xb5\x2f\xfd"), f.startsWith("\x50\x2a\x4d\x18"): // pzstd starts with a skippable frame
		f.Compression = "zstd"
		f.zstd, err = zstd.NewReader(f.text, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxWindow(maxZstdWindow))
		r = f.zstd
	}
	if err != nil {
		return decompressError(err)
	}
	if r != nil {
		f.text = bufio.NewReaderSize(&decompressor{r: r, left: expansionLimit(f.size)}, sniffBytes)
	}
	size := f.text.Size()
	if f.utf16 = f.startsWith("\xff\xfe") || f.startsWith("\xfe\xff"); f.utf16 {
		size = sniffBytes // the text may be longer than the file
	}
	f.HadBOM = f.startsWith(BOM)
	f.text = bufio.NewReaderSize(textfile.NewReader(f.text), size)
	return nil
}

func (f *File) startsWith(prefix string) bool {
	head, _ := f.text.Peek(len(prefix))
	return string(head) == prefix
}

// Close releases the file.
func (f *File) Close() {
	if f.zstd != nil {
		f.zstd.Close()
	}
	if f.textExtract != nil {
		f.textExtract.Close()
	}
	if f.local != nil {
		f.local.Close()
	}
}

// decompressor enforces the expansion limit. Its errors are sticky, so one that
// a Peek ignored is returned again by the next Read.
type decompressor struct {
	r    io.Reader
	left int64
	err  error
}

func (d *decompressor) Read(p []byte) (n int, err error) {
	if d.err != nil {
		return 0, d.err
	}
	n, d.err = d.r.Read(p)
	if d.left -= int64(n); d.left < 0 {
		d.err = errExpansion
	} else if d.err != nil && d.err != io.EOF {
		d.err = decompressError(d.err)
	}
	return n, d.err
}

func decompressError(err error) error {
	return fmt.Errorf("cannot decompress: %w; check that the file is complete", err)
}

const (
	zipMagic = "PK\x03\x04"
	lfsMagic = "version https://git-lfs"
)

// IsLFSPointer reports whether Git LFS has left a placeholder for the file. Call it before reading.
func (f *File) IsLFSPointer() bool { return f.startsWith(lfsMagic) }

// unsupported lists the signatures of files that are commonly mistaken for data.
var unsupported = []struct{ magic, problem string }{
	{lfsMagic, "a Git LFS pointer, not the data; run git lfs pull"},
	{zipMagic, "a zip archive; extract it, or if it is a spreadsheet, save it as .xlsx or CSV"},
	{"\xd0\xcf\x11\xe0", "an Office document in the old format, or with a password; save it as .xlsx, CSV or text"},
	{"FEA1\x00", "a Feather version 1 file; write it again with version 2"},
	{"\xfd7zXZ", "xz-compressed; decompress it, or use gzip or zstd"},
	{"BZh91AY", "bzip2-compressed; decompress it, or use gzip or zstd"},
	{"%PDF-", "a PDF document; extract its text"},
}

var extensions = map[string]string{
	".jsonl": JSONL, ".ndjson": JSONL, ".json": JSON, ".csv": CSV, ".tsv": TSV, ".parquet": Parquet,
	".arrow": Arrow, ".feather": Arrow, ".txt": Text, ".text": Text, ".md": Text,
}

// Format returns the format to read the file in: the requested one, or the
// detected one if requested is empty. JSON and JSONL stand in for each other,
// because the contents tell them apart. Call it before reading.
func (f *File) Format(requested string) (string, error) {
	if f.startsWith(zipMagic) && f.Compression == "" && f.isWorkbook() {
		if requested != "" && requested != XLSX {
			return "", fmt.Errorf("%s is an Excel workbook, but data.format is %s; set it to auto", f.path, requested)
		}
		return XLSX, nil
	} else if requested == XLSX || f.startsWith(zipMagic) && f.Compression != "" && strings.Contains(f.path, ".xlsx") {
		return "", fmt.Errorf("%s is no uncompressed .xlsx workbook; decompress it, or set data.format to auto", f.path)
	}
	for _, u := range unsupported {
		if f.startsWith(u.magic) {
			return "", fmt.Errorf("%s is %s", f.path, u.problem)
		}
	}
	head, _ := f.text.Peek(sniffBytes)
	if len(head) > 257 && bytes.HasPrefix(head[256:], []byte("\x00ustar")) {
		return "", fmt.Errorf("%s is a tar archive; extract it", f.path)
	}
	detected := detect(f.path, head)
	switch {
	case detected == Parquet && f.Compression != "":
		return "", fmt.Errorf("%s is Parquet inside %s; decompress it first", f.path, f.Compression)
	case detected == Arrow && f.Compression != "":
		return "", fmt.Errorf("%s is Arrow inside %s; decompress it first", f.path, f.Compression)
	case detected == Text && requested == "" && f.hasWorkbookName():
		return "", fmt.Errorf("%s is not an Excel workbook, despite its name; give it the extension of what it holds, such as .csv or .txt", f.path)
	case requested == "" || family(requested) == family(detected) && requested != TSV:
		return detected, nil
	case detected == Text && (family(requested) != JSON || len(bytes.TrimSpace(head)) == 0 || bytes.ContainsAny(head, "{[")),
		requested == TSV && family(detected) == CSV:
		return requested, nil
	}
	return "", fmt.Errorf("%s is a %s file, but data.format is %s; set it to auto", f.path, detected, requested)
}

func family(format string) string {
	switch format {
	case JSONL:
		return JSON
	case TSV:
		return CSV
	}
	return format
}

// detect goes by the signatures of Parquet and Arrow, and then by the extension. JSON has no signature, so it is recognized
// in a file that is named as another format only if all of head is JSON.
func detect(path string, head []byte) string {
	if bytes.HasPrefix(head, []byte("PAR1\x15")) {
		return Parquet
	}
	if bytes.HasPrefix(head, []byte(arrowFileMagic+"\x00")) || bytes.HasPrefix(head, []byte(arrowContinuation)) {
		return Arrow
	}
	name := strings.ToLower(path)
	for _, ext := range []string{".gz", ".zst", ".zstd"} {
		name = strings.TrimSuffix(name, ext)
	}
	named := extensions[filepath.Ext(name)]
	truncated := len(head) == sniffBytes
	head = bytes.TrimSpace(head)
	first, rest, _ := bytes.Cut(head, []byte("\n"))
	first, rest = bytes.TrimSpace(first), bytes.TrimSpace(rest)
	opens := func(b []byte, c byte) bool { return len(b) > 0 && b[0] == c }
	isUnnamed := named == "" || family(named) == JSON
	switch {
	case opens(first, '{') && json.Valid(nonFiniteAsNull(first)) && (isUnnamed && opens(rest, '{') || onlyObjects(rest)):
		return JSONL
	case family(named) == JSON && opens(first, '[') && json.Valid(first) &&
		opens(rest, '[') && (hasRole(gjson.GetBytes(first, "0")) || loggedCall(first) != nil):
		return JSONL
	case named == JSONL && (opens(head, '[') || string(first) == "{"):
		return JSON
	case named != "" && named != Text:
		return named
	case opens(head, '{') || opens(head, '[') && opens(bytes.TrimSpace(head[1:]), '{'):
		var err error
		for values := json.NewDecoder(bytes.NewReader(head)); err == nil; { // Firehose, for one, joins objects without newlines
			err = values.Decode(new(json.RawMessage))
		}
		if err == io.EOF || truncated && err == io.ErrUnexpectedEOF {
			return JSON
		}
	}
	return Text
}

// onlyObjects reports whether each line that is not blank begins like a JSON object.
func onlyObjects(lines []byte) bool {
	for line := range bytes.Lines(lines) {
		if line = bytes.TrimSpace(line); len(line) > 0 && line[0] != '{' {
			return false
		}
	}
	return true
}

// InvalidUTF8 returns the offset of the first byte that is not UTF-8, or -1.
func InvalidUTF8(b []byte) int {
	if utf8.Valid(b) {
		return -1
	}
	for i := 0; ; {
		r, n := utf8.DecodeRune(b[i:])
		if r == utf8.RuneError && n == 1 {
			return i
		}
		i += n
	}
}
