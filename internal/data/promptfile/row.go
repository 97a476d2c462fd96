package promptfile

import (
	"bytes"
	"encoding/binary"
	"unsafe"
)

// Row is a stored prompt. The texts and slices of one that was read are read-only views of the file.
type Row struct {
	File               uint32 // index of the data file
	WordHash           uint64
	SplitHash          uint64 // decides whether the row is held out
	ImageHash          uint64
	Chat, HasReasoning bool
	HasCells           bool

	PromptIDs []int32
	ImageIDs  []int32 // the first token of each image

	// These are the fields of data.Prompt.
	Where, Row, Prompt, Reply, Input, Answer, UserText, ToolCalls, Tools string

	History string // the encoded chat before the reply
	Turns   string // the encoded hashes for the check of leaks

	Trained, Scored, Variant string // the encoded hashes for a model's history
}

// texts lists the texts in their stored order, in which the longer ones come first.
func (r *Row) texts() [14]*string {
	return [...]*string{
		&r.Row, &r.Prompt, &r.Reply, &r.Input, &r.Answer, &r.UserText, &r.ToolCalls,
		&r.Tools, &r.Where, &r.History, &r.Turns, &r.Trained, &r.Scored, &r.Variant,
	}
}

// fixedSize is that of the fields before the token ids.
const fixedSize = 40

// minShared is the length from which a text is looked for in the earlier ones.
const minShared = 48

// Append adds the record of r to b:
//
//	File, the numbers of PromptIDs and ImageIDs, and the flags, as uint32
//	WordHash, SplitHash and ImageHash, as uint64
//	PromptIDs and ImageIDs
//	for each text, its length and its offset in the record as uvarints; the offset 0 means that its bytes follow
//	zeros to a multiple of 4 bytes
//
// Answers and messages are usually a part of the row or the prompt, and are then stored only once.
func (r *Row) Append(b []byte) []byte {
	le, start := binary.LittleEndian, len(b)
	var flags int
	if r.Chat {
		flags |= 1
	}
	if r.HasReasoning {
		flags |= 2
	}
	if r.HasCells {
		flags |= 4
	}
	for _, n := range [...]int{int(r.File), len(r.PromptIDs), len(r.ImageIDs), flags} {
		b = le.AppendUint32(b, uint32(n))
	}
	for _, hash := range [...]uint64{r.WordHash, r.SplitHash, r.ImageHash} {
		b = le.AppendUint64(b, hash)
	}
	for _, ids := range [...][]int32{r.PromptIDs, r.ImageIDs} {
		for _, id := range ids {
			b = le.AppendUint32(b, uint32(id))
		}
	}
	textsAt := len(b)
	for _, text := range r.texts() {
		found := -1
		if len(*text) >= minShared {
			found = bytes.Index(b[textsAt:], unsafe.Slice(unsafe.StringData(*text), len(*text)))
		}
		b = binary.AppendUvarint(b, uint64(len(*text)))
		if found >= 0 {
			b = binary.AppendUvarint(b, uint64(textsAt-start+found))
		} else {
			b = append(append(b, 0), *text...)
		}
	}
	return append(b, make([]byte, (start-len(b))&3)...)
}

// parseRow reads the record at the start of b, and returns its size.
func parseRow(b []byte) (r Row, size int, ok bool) {
	if len(b) < fixedSize {
		return r, 0, false
	}
	le := binary.LittleEndian
	tokens := int(le.Uint32(b[4:]))
	images := int(le.Uint32(b[8:]))
	flags := le.Uint32(b[12:])
	r = Row{
		File: le.Uint32(b), WordHash: le.Uint64(b[16:]), SplitHash: le.Uint64(b[24:]), ImageHash: le.Uint64(b[32:]),
		Chat: flags&1 != 0, HasReasoning: flags&2 != 0, HasCells: flags&4 != 0,
	}
	at := fixedSize + 4*(tokens+images)
	if at >= len(b) {
		return r, 0, false
	}
	ids := unsafe.Slice((*int32)(unsafe.Pointer(&b[fixedSize])), tokens+images) // all supported CPUs are little-endian
	r.PromptIDs, r.ImageIDs = ids[:tokens:tokens], ids[tokens:]
	for _, text := range r.texts() {
		var numbers [2]uint64
		for i := range numbers {
			value, n := binary.Uvarint(b[at:])
			if n <= 0 || value > uint64(len(b)) {
				return r, 0, false
			}
			numbers[i] = value
			at += n
		}
		length, offset := int(numbers[0]), int(numbers[1])
		if offset == 0 {
			offset = at
			at += length
		}
		if offset+length > len(b) {
			return r, 0, false
		}
		if length > 0 {
			*text = unsafe.String(&b[offset], length)
		}
	}
	return r, at + -at&3, true
}
