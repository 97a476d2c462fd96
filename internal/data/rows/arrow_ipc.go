package rows

import (
	"errors"
	"io"

	"github.com/apache/arrow-go/v18/arrow/ipc"
	"github.com/apache/arrow-go/v18/arrow/memory"
	flatbuffers "github.com/google/flatbuffers/go"
)

const (
	arrowFileMagic    = "ARROW1"
	arrowContinuation = "\xff\xff\xff\xff" // starts each message
	maxArrowMetadata  = 32 << 20
)

// arrowMessages presents an IPC file or stream to arrow-go as a stream of the
// selected columns. arrow-go itself would load every column, and would allocate
// whatever sizes the metadata claims.
type arrowMessages struct {
	r       io.ReaderAt
	size    int64
	memory  arrowAllocator
	version int64
	schema  fbTable
	columns []arrowLayout

	isFile bool
	blocks []int64 // in a file, the offsets of the remaining messages
	next   int64   // in a stream, the offset of the next message

	dictionaries map[int64]bool // of the selected columns
	sentSchema   bool
	current      *ipc.Message
}

// arrowLayout is the part of a record batch that a column takes.
type arrowLayout struct {
	field        fbTable
	selected     bool
	nodes        int
	buffers      int // without the data buffers of views
	views        int
	dictionaries []int64
}

func openArrow(r io.ReaderAt, size int64, b *budget) (*arrowMessages, error) {
	m := &arrowMessages{r: r, size: size, memory: arrowAllocator{b}, dictionaries: map[int64]bool{}}
	magic, err := m.read(0, int64(len(arrowFileMagic)))
	if err != nil {
		return nil, err
	}
	if m.isFile = string(magic) == arrowFileMagic; m.isFile {
		err = m.readFooter()
	} else {
		err = m.readStreamSchema()
	}
	if err != nil {
		return nil, err
	}
	if m.schema.integer(schemaEndianness, 2) != 0 {
		return nil, limitError{errors.New("big-endian Arrow is not supported; convert the file to Parquet")}
	}
	walk := schemaWalk{oldUnions: m.version < int64(ipc.MetadataV5)}
	for field := range m.schema.tables(schemaFields) {
		column := arrowLayout{field: field}
		if err := walk.add(&column, field, 0); err != nil {
			return nil, err
		}
		m.columns = append(m.columns, column)
	}
	return m, nil
}

// read returns metadata.
func (m *arrowMessages) read(offset, n int64) ([]byte, error) {
	if offset < 0 || n < 0 || n > m.size-offset {
		return nil, io.ErrUnexpectedEOF
	}
	if n > maxArrowMetadata {
		return nil, errors.New("the metadata is too large")
	}
	b := make([]byte, n)
	return b, readAt(m.r, b, offset)
}

func readAt(r io.ReaderAt, b []byte, offset int64) error {
	n, err := r.ReadAt(b, offset)
	if n == len(b) {
		return nil
	}
	return unexpectedEOF(err)
}

func unexpectedEOF(err error) error {
	if errors.Is(err, io.EOF) {
		return io.ErrUnexpectedEOF
	}
	return err
}

func (m *arrowMessages) readFooter() error {
	const tailSize = 4 + int64(len(arrowFileMagic))
	tail, err := m.read(m.size-tailSize, tailSize)
	if err != nil || string(tail[4:]) != arrowFileMagic {
		return errors.New("the footer is missing")
	}
	b, err := m.read(m.size-tailSize-signed(tail[:4]), signed(tail[:4]))
	if err != nil {
		return err
	}
	footer := fbRoot(b)
	m.version, m.schema = footer.integer(footerVersion, 2), footer.table(footerSchema)
	const blockSize = 24
	for _, field := range []int{footerDictionaries, footerBatches} {
		for blocks := footer.vector(field, blockSize); len(blocks) > 0; blocks = blocks[blockSize:] {
			m.blocks = append(m.blocks, signed(blocks[:8]))
		}
	}
	return nil
}

func (m *arrowMessages) readStreamSchema() error {
	message, _, err := m.nextMessage()
	if err != nil {
		return unexpectedEOF(err)
	}
	if ipc.MessageType(message.integer(messageType, 1)) != ipc.MessageSchema {
		return errors.New("the stream does not start with a schema")
	}
	m.version, m.schema = message.integer(messageVersion, 2), message.table(messageHeader)
	return nil
}

// nextMessage returns a message's metadata and the offset of its body, or io.EOF.
func (m *arrowMessages) nextMessage() (message fbTable, body int64, err error) {
	at := m.next
	switch {
	case m.isFile && len(m.blocks) > 0:
		at, m.blocks = m.blocks[0], m.blocks[1:]
	case m.isFile || at == m.size:
		return message, 0, io.EOF
	}
	b, err := m.read(at, 4)
	if string(b) == arrowContinuation {
		at += 4
		b, err = m.read(at, 4)
	}
	switch {
	case err != nil:
		return message, 0, err
	case signed(b) == 0 && (m.isFile || at+4 < m.size):
		return message, 0, errors.New("data follows the end of the stream")
	case signed(b) == 0:
		return message, 0, io.EOF
	}
	if b, err = m.read(at+4, signed(b)); err != nil {
		return message, 0, err
	}
	// The blocks of a file may all name the same message.
	if m.memory.left -= int64(len(b)); m.memory.left < 0 {
		return message, 0, limitError{errExpansion}
	}
	message, body = fbRoot(b), at+4+int64(len(b))
	size := message.integer(messageBodySize, 8)
	if size < 0 || size > m.size-body {
		return message, 0, io.ErrUnexpectedEOF
	}
	m.next = body + size
	return message, body, nil
}

// schemaWalk bounds a schema's size. Its tables may be shared or form a cycle.
type schemaWalk struct {
	fields, bytes int
	oldUnions     bool // they have a validity bitmap
}

// add adds a field and its children to the layout of a column.
func (w *schemaWalk) add(column *arrowLayout, field fbTable, depth int) error {
	w.fields++
	w.bytes += len(field.vector(fieldName, 1))
	for pair := range field.tables(fieldMetadata) {
		w.bytes += 32 + len(pair.vector(metadataKey, 1)) + len(pair.vector(metadataValue, 1))
	}
	buffers, views := 2, 0
	switch details := field.table(fieldType); field.integer(fieldTypeID, 1) {
	case arrowNull, arrowRunEndEncoded:
		buffers = 0
	case arrowStruct, arrowFixedSizeList:
		buffers = 1
	case arrowBinary, arrowString, arrowLargeBinary, arrowLargeString, arrowListView, arrowLargeListView:
		buffers = 3
	case arrowBinaryView, arrowStringView:
		views = 1
	case arrowTimestamp:
		w.bytes += len(details.vector(timestampZone, 1))
	case arrowUnion:
		w.bytes += len(details.vector(unionTypeIDs, 4))
		buffers = 1 + int(details.integer(unionMode, 2)&1)
		if w.oldUnions {
			buffers++
		}
	}
	if w.fields > maxFields || w.bytes > maxArrowMetadata || depth > maxNesting {
		return errSchemaSize
	}
	before := *column
	for child := range field.tables(fieldChildren) {
		if err := w.add(column, child, depth+1); err != nil {
			return err
		}
	}
	if dictionary := field.table(fieldDictionary); dictionary.present() { // the batch holds only the indexes
		before.dictionaries = append(column.dictionaries, dictionary.integer(dictionaryID, 8))
		*column = before
		buffers = 2
		views = 0
	}
	column.nodes = column.nodes + 1
	column.buffers = column.buffers + buffers
	column.views = column.views + views
	return nil
}

func (m *arrowMessages) names() (names []string) {
	for _, c := range m.columns {
		names = append(names, string(c.field.vector(fieldName, 1)))
	}
	return names
}

// project returns a reader of the decoded ones among columns, which match names.
func (m *arrowMessages) project(columns []tableColumn) (*ipc.Reader, error) {
	for i, c := range columns {
		m.columns[i].selected = c.decoded
		if c.decoded {
			for _, id := range m.columns[i].dictionaries {
				m.dictionaries[id] = true
			}
		}
	}
	return ipc.NewReaderFromMessageReader(m, ipc.WithAllocator(m.memory))
}

func (m *arrowMessages) Retain() {}

func (m *arrowMessages) Release() {
	if m.current != nil {
		m.current.Release()
		m.current = nil
	}
}

// Message returns the next message, which is valid until the next call.
func (m *arrowMessages) Message() (*ipc.Message, error) {
	m.Release()
	body := memory.NewResizableBuffer(m.memory)
	defer body.Release()
	var metadata []byte
	if !m.sentSchema {
		metadata, m.sentSchema = m.projectSchema(), true
	}
	for metadata == nil {
		message, at, err := m.nextMessage()
		if err != nil {
			return nil, err
		}
		if metadata, err = m.projectMessage(message, at, body); err != nil {
			return nil, err
		}
	}
	m.current = ipc.NewMessage(memory.NewBufferBytes(metadata), body)
	return m.current, nil
}

func (m *arrowMessages) projectSchema() []byte {
	b := newFBBuilder(m.schema.Bytes)
	var selected []flatbuffers.UOffsetT
	for _, c := range m.columns {
		if c.selected {
			selected = append(selected, b.reference(c.field))
		}
	}
	fields := b.CreateVectorOfTables(selected)
	b.StartObject(schemaFields + 1)
	b.PrependUOffsetTSlot(schemaFields, fields, 0)
	return b.message(m.version, byte(ipc.MessageSchema), b.EndObject(), 0)
}

// projectMessage reads the selected buffers of the body at offset into body. It
// returns their metadata, or nil for a dictionary that is not needed.
func (m *arrowMessages) projectMessage(message fbTable, offset int64, body *memory.Buffer) ([]byte, error) {
	kind, header := ipc.MessageType(message.integer(messageType, 1)), message.table(messageHeader)
	batch, columns := header, m.columns
	switch {
	case kind == ipc.MessageDictionaryBatch && !m.dictionaries[header.integer(dictionaryID, 8)]:
		return nil, nil
	case kind == ipc.MessageDictionaryBatch:
		batch = header.table(dictionaryData)
		columns = []arrowLayout{wholeBatch(batch)}
	case kind != ipc.MessageRecordBatch:
		return nil, errors.New("a message is not a record batch")
	}
	parts, err := selectParts(batch, columns)
	if err != nil {
		return nil, err
	}
	if err := parts.load(io.NewSectionReader(m.r, offset, message.integer(messageBodySize, 8)), body); err != nil {
		return nil, err
	}
	b := newFBBuilder(message.Bytes)
	projected := parts.build(b, batch)
	if kind == ipc.MessageDictionaryBatch {
		b.StartObject(dictionaryIsDelta + 1)
		b.PrependInt64Slot(dictionaryID, header.integer(dictionaryID, 8), 0)
		b.PrependUOffsetTSlot(dictionaryData, projected, 0)
		b.PrependBoolSlot(dictionaryIsDelta, header.integer(dictionaryIsDelta, 1) != 0, false)
		projected = b.EndObject()
	}
	return b.message(message.integer(messageVersion, 2), byte(kind), projected, int64(body.Len())), nil
}

// arrowAllocator holds arrow-go to a budget. Its interface has no errors, so it
// panics with one, which arrow-go's reader returns.
type arrowAllocator struct{ *budget }

func (a arrowAllocator) Allocate(size int) []byte {
	if err := a.reserve(int64(size)); err != nil {
		panic(err)
	}
	return make([]byte, size)
}

func (a arrowAllocator) Reallocate(size int, b []byte) []byte {
	defer a.Free(b)
	grown := a.Allocate(size)
	copy(grown, b)
	return grown
}

func (a arrowAllocator) Free(b []byte) { a.release(int64(len(b))) }
