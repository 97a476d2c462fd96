package rows

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"os"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/apache/arrow-go/v18/arrow/ipc"
	flatbuffers "github.com/google/flatbuffers/go"
	"github.com/parquet-go/parquet-go/deprecated"
	"github.com/parquet-go/parquet-go/encoding/thrift"
	"github.com/parquet-go/parquet-go/format"

	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// allocatedMiB returns what run allocates in all.
func allocatedMiB(run func()) uint64 {
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	run()
	runtime.ReadMemStats(&after)
	return (after.TotalAlloc - before.TotalAlloc) >> 20
}

// The fixtures have a list of 100 million nulls and a string of 100 MB.
func TestHugeColumnsCostNothingUnlessUsed(t *testing.T) {
	for _, path := range []string{"testdata/huge.parquet", "testdata/huge.arrow"} {
		if n := allocatedMiB(func() {
			if got := must(collect(path, only("text")))[0].JSON(); got != `{"nulls":null,"blank":null,"text":"Q"}` {
				t.Errorf("%s: got %s", path, got)
			}
			if _, err := collect(path, only("blank")); !errors.Is(err, errExpansion) {
				t.Errorf("%s: got %v", path, err)
			}
		}); n > 16 {
			t.Errorf("%s: allocated %d MiB", path, n)
		}
	}
}

func TestLongListStopsAtTheRowLimit(t *testing.T) {
	testtier.Long(t)
	for _, path := range []string{"testdata/huge.parquet", "testdata/huge.arrow"} {
		if _, err := collect(path, only("nulls")); !errors.Is(err, errRowSize) || !strings.Contains(err.Error(), path+`:1: column "nulls"`) {
			t.Errorf("%s: got %v", path, err)
		}
	}
}

type testPage struct {
	header format.PageHeader
	data   []byte
}

func dataPage(entries int32, encoding format.Encoding, data ...byte) testPage {
	h := format.DataPageHeader{
		NumValues:               entries,
		Encoding:                encoding,
		DefinitionLevelEncoding: format.RLE,
		RepetitionLevelEncoding: format.RLE,
	}
	return testPage{format.PageHeader{UncompressedPageSize: int32(len(data)), DataPageHeader: thrift.New(h)}, data}
}

func dictionaryPage(entries int32, data ...byte) testPage {
	h := format.DictionaryPageHeader{NumValues: entries}
	return testPage{
		format.PageHeader{Type: format.DictionaryPage, UncompressedPageSize: int32(len(data)), DictionaryPageHeader: thrift.New(h)},
		data,
	}
}

func (p testPage) claiming(size int32) testPage {
	p.header.UncompressedPageSize = size
	return p
}

func leaf(physical format.Type) format.SchemaElement {
	return format.SchemaElement{Name: "a", Type: thrift.New(physical)}
}

// parquetFile lays out a file with one top-level field, one leaf and one row group.
func parquetFile(field []format.SchemaElement, codec format.CompressionCodec, rows int64, pages ...testPage) []byte {
	b, entries := []byte("PAR1"), int64(0)
	for _, p := range pages {
		p.header.CompressedPageSize = int32(len(p.data))
		b = slices.Concat(b, must(thrift.Marshal(new(thrift.CompactProtocol), &p.header)), p.data)
		entries += int64(p.header.DataPageHeader.V.NumValues)
	}
	chunk := format.ColumnChunk{MetaData: format.ColumnMetaData{Codec: codec, NumValues: entries, DataPageOffset: 4}}
	return withFooter(b, must(thrift.Marshal(new(thrift.CompactProtocol), &format.FileMetaData{
		Schema:    append([]format.SchemaElement{{Name: "root", NumChildren: thrift.New[int32](1)}}, field...),
		RowGroups: []format.RowGroup{{NumRows: rows, Columns: []format.ColumnChunk{chunk}}},
	})))
}

func withFooter(b, footer []byte) []byte {
	return append(binary.LittleEndian.AppendUint32(append(b, footer...), uint32(len(footer))), "PAR1"...)
}

// cyclicArrowSchema returns a stream whose field is its own child.
func cyclicArrowSchema() []byte {
	b := newFBBuilder(nil)
	b.StartVector(4, 1, 4)
	b.PrependUint32(0)
	children := b.EndVector(1)
	b.StartObject(fieldChildren + 1)
	b.PrependByteSlot(fieldTypeID, arrowStruct, 0)
	b.PrependUOffsetTSlot(fieldChildren, children, 0)
	field := b.EndObject()
	fields := b.CreateVectorOfTables([]flatbuffers.UOffsetT{field})
	b.StartObject(schemaFields + 1)
	b.PrependUOffsetTSlot(schemaFields, fields, 0)
	message := b.message(int64(ipc.MetadataV5), byte(ipc.MessageSchema), b.EndObject(), 0)
	binary.LittleEndian.PutUint32(message[len(message)-int(children)+4:], uint32(children-4-field))
	return append(binary.LittleEndian.AppendUint32([]byte(arrowContinuation), uint32(len(message))), message...)
}

func TestClaimedSizesAreNotAllocated(t *testing.T) {
	const most = math.MaxInt32
	text, number := []format.SchemaElement{leaf(format.ByteArray)}, []format.SchemaElement{leaf(format.Int64)}
	longRun := append(binary.AppendUvarint([]byte{1}, 2*most), 0)
	longDelta := append(binary.AppendUvarint(append(binary.AppendUvarint(nil, 1<<30), 1), most), 0, 0, 0, 0, 0)
	group := format.SchemaElement{Name: "g", NumChildren: thrift.New[int32](1)}
	for name, c := range map[string]struct {
		content []byte
		want    string // empty if rows are read
	}{
		"page": {parquetFile(text, format.Snappy, 1, dataPage(1, format.Plain, 0).claiming(most)), "limit of 512 MiB"},
		"dictionary": {
			parquetFile(text, format.Zstd, 1, dictionaryPage(1, 0).claiming(400<<20), dataPage(1, format.Plain)),
			"expands to more",
		},
		"entries":       {parquetFile(text, format.Uncompressed, 1, dictionaryPage(most, 0, 0, 0, 0), dataPage(1, format.Plain)), "corrupt"},
		"snappy length": {parquetFile(text, format.Snappy, 1, dataPage(1, format.Plain, binary.AppendUvarint(nil, most)...)), "corrupt"},
		"gzip bomb": {
			parquetFile(text, format.Gzip, 1,
				dataPage(1, format.Plain, []byte(strings.Repeat(gzipped(string(make([]byte, 1<<20))), 100))...).claiming(4)),
			"corrupt",
		},
		"zstd bomb": {
			parquetFile(text, format.Zstd, 1,
				dataPage(1, format.Plain, []byte(strings.Repeat(zstded(string(make([]byte, 1<<20))), 100))...).claiming(4)),
			"cannot decompress",
		},
		"run of indexes": {
			parquetFile(text, format.Uncompressed, most, dictionaryPage(1, 0, 0, 0, 0), dataPage(most, format.RLEDictionary, longRun...)),
			"",
		},
		"run of deltas":  {parquetFile(number, format.Uncompressed, most, dataPage(most, format.DeltaBinaryPacked, longDelta...)), ""},
		"run of lengths": {parquetFile(text, format.Uncompressed, most, dataPage(most, format.DeltaLengthByteArray, longDelta...)), ""},
		"deep schema":    {parquetFile(append(slices.Repeat([]format.SchemaElement{group}, 1000), text...), format.Uncompressed, 0), "64 levels"},
		"deep footer":    {withFooter([]byte("PAR1"), bytes.Repeat([]byte{0xfc}, 1<<20)), "nested too deeply"},
		"long footer":    {withFooter([]byte("PAR1"), binary.AppendUvarint([]byte{0x29, 0xfc}, most)), "too large"},
		"cyclic schema":  {cyclicArrowSchema(), "64 levels"},
	} {
		format := Parquet
		if detect("", c.content) == Arrow {
			format = Arrow
		}
		if n := allocatedMiB(func() {
			rows, err := readBytes(t, format, c.content, Options{})
			if c.want == "" && (err != nil || rows < 1000) || !strings.Contains(fmt.Sprint(err), c.want) {
				t.Errorf("%s: got %d rows and %v, want %q", name, rows, err, c.want)
			}
		}); n > 16 {
			t.Errorf("%s: allocated %d MiB", name, n)
		}
	}
}

// pyarrow writes none of these schemas. The values follow Parquet's LogicalTypes.md.
func TestLegacyParquetSchemas(t *testing.T) {
	element, millis := leaf(format.Int32), leaf(format.Int64)
	millis.ConvertedType = thrift.New(deprecated.TimestampMillis)
	repeated := func(e format.SchemaElement) format.SchemaElement {
		e.RepetitionType = thrift.New(format.Repeated)
		return e
	}
	group := func(name string) format.SchemaElement {
		return format.SchemaElement{Name: name, NumChildren: thrift.New[int32](1)}
	}
	list := group("a")
	list.ConvertedType = thrift.New(deprecated.List)
	two := dataPage(2, format.Plain, 2, 0, 0, 0, 3, 0b10, 2, 0, 0, 0, 4, 1, 7, 0, 0, 0, 8, 0, 0, 0)
	for _, c := range []struct {
		field []format.SchemaElement
		page  testPage
		want  string
	}{
		{[]format.SchemaElement{repeated(element)}, two, `[7,8]`},
		{[]format.SchemaElement{list, repeated(element)}, two, `[7,8]`},
		{[]format.SchemaElement{list, repeated(group("bag")), element}, two, `[7,8]`},
		{[]format.SchemaElement{list, repeated(group("array")), element}, two, `[{"a":7},{"a":8}]`},
		{[]format.SchemaElement{list, repeated(group("a_tuple")), element}, two, `[{"a":7},{"a":8}]`},
		{[]format.SchemaElement{millis}, dataPage(1, format.Plain, 1, 0, 0, 0, 0, 0, 0, 0), `"1970-01-01 00:00:00.001000+00:00"`},
	} {
		all, err := readAll(t, "a.parquet", string(parquetFile(c.field, format.Uncompressed, 1, c.page)))
		if err != nil || len(all) != 1 || all[0].Get("a").Raw != c.want {
			t.Errorf("got %v, %v; want %s", all, err, c.want)
		}
	}
}

func TestArrowReleasesEachBatch(t *testing.T) {
	for _, path := range slices.Concat(tableFiles("*.arrow"), tableFiles("*.feather")) {
		content := must(os.ReadFile(path))
		limits := newBudget(0)
		messages := must(openArrow(bytes.NewReader(content), int64(len(content)), limits))
		in := must(messages.project(slices.Repeat([]tableColumn{{decoded: true}}, len(messages.columns))))
		for in.Next() {
			if limits.held == 0 {
				t.Errorf("%s: a batch is not counted", path)
			}
		}
		in.Release()
		if limits.held != 0 || in.Err() != nil {
			t.Errorf("%s: %d bytes are still held: %v", path, limits.held, in.Err())
		}
	}
}

func TestTruncatedTablesAreErrors(t *testing.T) {
	for _, path := range tableFiles("*") {
		content := must(os.ReadFile(path))
		for _, n := range []int{7, 101, len(content)/2 | 1, len(content) - 1} {
			_, err := readBytes(t, detect("", content), content[:n], Options{})
			if !strings.Contains(fmt.Sprint(err), "check that the file is complete") {
				t.Errorf("%s cut to %d bytes: got %v", path, n, err)
			}
		}
	}
}

func TestCorruptTablesGiveRowsOrAnError(t *testing.T) {
	testtier.Long(t)
	random := rand.New(rand.NewPCG(1, 2))
	for _, path := range tableFiles("*") {
		original := must(os.ReadFile(path))
		for range 200 {
			content, at := slices.Clone(original), random.IntN(len(original))
			copy(content[at:], [][]byte{{byte(random.Uint32())}, {0}, {0xff, 0xff, 0xff, 0x7f}}[random.IntN(3)])
			if n := allocatedMiB(func() { _, _ = readBytes(t, detect("", original), content, Options{}) }); n > 512 {
				t.Errorf("%s changed at %d: allocated %d MiB", path, at, n)
			}
		}
	}
}
