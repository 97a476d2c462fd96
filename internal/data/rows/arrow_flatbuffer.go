package rows

import (
	"errors"
	"slices"

	flatbuffers "github.com/google/flatbuffers/go"
)

// Field numbers of the tables in Arrow's Message.fbs, Schema.fbs and File.fbs.
// arrow-go keeps its bindings for them internal.
const (
	messageVersion, messageType, messageHeader, messageBodySize = 0, 1, 2, 3

	footerVersion, footerSchema, footerDictionaries, footerBatches = 0, 1, 2, 3

	schemaEndianness, schemaFields, schemaMetadata = 0, 1, 2

	fieldName, fieldTypeID, fieldType, fieldDictionary, fieldChildren, fieldMetadata = 0, 2, 3, 4, 5, 6

	batchRows, batchNodes, batchBuffers, batchCompression, batchVariadicCounts = 0, 1, 2, 3, 4

	dictionaryID, dictionaryData, dictionaryIsDelta = 0, 1, 2

	metadataKey, metadataValue = 0, 1
	unionMode, unionTypeIDs    = 0, 1
	timestampZone              = 1
)

// Values of the Type union in Schema.fbs.
const (
	arrowNull          = 1
	arrowBinary        = 4
	arrowString        = 5
	arrowTimestamp     = 10
	arrowStruct        = 13
	arrowUnion         = 14
	arrowFixedSizeList = 16
	arrowLargeBinary   = 19
	arrowLargeString   = 20
	arrowRunEndEncoded = 22
	arrowBinaryView    = 23
	arrowStringView    = 24
	arrowListView      = 25
	arrowLargeListView = 26
)

// fbTable reads a FlatBuffers table. Like generated bindings, it panics on a
// corrupt buffer. The zero value is an absent table, whose fields are all absent.
type fbTable struct{ flatbuffers.Table }

func fbRoot(b []byte) fbTable {
	return fbTable{flatbuffers.Table{Bytes: b, Pos: flatbuffers.GetUOffsetT(b)}}
}

func (t fbTable) present() bool { return t.Bytes != nil }

// offset returns the position of a field in the table, or 0.
func (t fbTable) offset(field int) flatbuffers.UOffsetT {
	if !t.present() {
		return 0
	}
	return flatbuffers.UOffsetT(t.Offset(flatbuffers.VOffsetT(4 + 2*field)))
}

// integer reads a field of size bytes whose default is 0.
func (t fbTable) integer(field, size int) int64 {
	if at := t.offset(field); at != 0 {
		return signed(t.Bytes[t.Pos+at:][:size])
	}
	return 0
}

func (t fbTable) table(field int) fbTable {
	if at := t.offset(field); at != 0 {
		return fbTable{flatbuffers.Table{Bytes: t.Bytes, Pos: t.Indirect(t.Pos + at)}}
	}
	return fbTable{}
}

// vector returns the bytes of a string, or of a vector with elements of size bytes.
func (t fbTable) vector(field, size int) []byte {
	at := t.offset(field)
	if at == 0 {
		return nil
	}
	rest, n := t.Bytes[t.Vector(at):], t.VectorLen(at)*size
	if n > len(rest) {
		panic(errors.New("a list in the metadata is cut short"))
	}
	return rest[:n:n]
}

// tables yields the elements of a vector of tables.
func (t fbTable) tables(field int) func(func(fbTable) bool) {
	return func(yield func(fbTable) bool) {
		for i := 0; i < len(t.vector(field, 4)); i += 4 {
			at := t.Vector(t.offset(field)) + flatbuffers.UOffsetT(i)
			if !yield(fbTable{flatbuffers.Table{Bytes: t.Bytes, Pos: t.Indirect(at)}}) {
				return
			}
		}
	}
}

// fbBuilder builds an IPC message that may refer to tables of an existing buffer.
type fbBuilder struct {
	*flatbuffers.Builder
	copied flatbuffers.UOffsetT
}

func newFBBuilder(existing []byte) fbBuilder {
	b := flatbuffers.NewBuilder(2*len(existing) + 256)
	return fbBuilder{b, b.CreateByteVector(existing) - flatbuffers.SizeUOffsetT}
}

// reference returns the offset of a table of the existing buffer, or 0 if it is absent.
func (b fbBuilder) reference(t fbTable) flatbuffers.UOffsetT {
	if !t.present() {
		return 0
	}
	if int(t.Pos) >= len(t.Bytes) {
		panic(errors.New("an offset in the metadata is out of range"))
	}
	return b.copied - t.Pos
}

// words builds a vector whose elements are width 64-bit integers each.
func (b fbBuilder) words(values []int64, width int) flatbuffers.UOffsetT {
	b.StartVector(8*width, len(values)/width, 8)
	for _, value := range slices.Backward(values) {
		b.PrependInt64(value)
	}
	return b.EndVector(len(values) / width)
}

func (b fbBuilder) message(version int64, kind byte, header flatbuffers.UOffsetT, bodySize int64) []byte {
	b.StartObject(messageBodySize + 1)
	b.PrependInt16Slot(messageVersion, int16(version), 0)
	b.PrependByteSlot(messageType, kind, 0)
	b.PrependUOffsetTSlot(messageHeader, header, 0)
	b.PrependInt64Slot(messageBodySize, bodySize, 0)
	b.Finish(b.EndObject())
	return b.FinishedBytes()
}
