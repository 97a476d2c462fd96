package data

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"strconv"
	"unicode"

	"github.com/gofsdp/gofsdp/internal/dataformat/chat"
	"github.com/gofsdp/gofsdp/internal/dataformat/rows"
)

type documentKind uint8

const (
	plainText documentKind = iota
	promptCompletion
	conversation
)

// document is a row or a text file. A long text file arrives in several pieces.
type document struct {
	file   *file
	row    rows.Row // zero for a text file
	number int      // among the rows and text files of its source, from 1
	kind   documentKind
	prompt string
	text   string // the plain text or the completion
	chat   chat.Conversation

	images      []rowImage // of chat, in order
	imageColumn string     // that readImages has read

	// A preference pair is its chosen example, with the other one in rejected.
	rejected    *document
	implicit    bool // prompt is the common prefix of the pair's two texts
	emptyPrompt bool // if implicit: the row has a column for the prompt

	untrained     bool // the row's layout is not for supervised training, so its prompt need not match that
	rendered      bool // QuestionReader.question has found the prompt to be rendered already
	generatedChat bool // a row of generate --input whose prompt has the chat template
	usesVariables bool // chat.Variables change the text

	episode     bool   // a row of generate --input with tools
	observation string // of an episode: the text from its reset

	// Set by hashWords, if a worker has called it.
	hashedTurns []turn
	hashedWords uint64

	continued, more bool // pieces precede, follow

	// Set in the last piece.
	hash     [sha256.Size]byte // of the contents
	splitKey uint64            // decides whether the document is held out
	tail     bool              // the held-out end of a text file
}

// texts yields the document's contents, without template text.
func (d *document) texts(yield func(string) bool) {
	if d.prompt != "" && !yield(d.prompt) || d.kind != conversation && !yield(d.text) {
		return
	}
	for _, m := range d.chat.Messages {
		if !yield(m.Text()) {
			return
		}
	}
	if d.rejected != nil {
		d.rejected.texts(yield)
	}
}

func (d *document) size() (n int64) {
	for text := range d.texts {
		n += int64(len(text))
	}
	return n
}

// hashRow sets hash and splitKey and returns the scratch buffer. Only the
// contents count, so a dataset splits the same way in every file format.
func (d *document) hashRow(b []byte) []byte {
	if d.rejected != nil {
		b = d.rejected.hashRow(b)
	}
	b = b[:0]
	add := func(fields ...string) {
		for _, s := range fields {
			b = append(binary.AppendUvarint(b, uint64(len(s))), s...)
		}
	}
	switch d.kind {
	case plainText:
		b = append(b, d.text...)
	case promptCompletion:
		add("pair", d.prompt, d.text)
		if d.generatedChat {
			add("generated chat")
		}
		for _, image := range d.images {
			add(string(image.Hash[:]))
		}
	case conversation:
		add("chat", d.chat.Tools)
		for _, m := range d.chat.Messages {
			add(m.Role, m.Content, strconv.FormatBool(m.NoLoss), strconv.Itoa(len(m.Extra)))
			for _, f := range m.Extra {
				add(f.Name, f.JSON)
			}
		}
		if d.usesVariables {
			for _, f := range d.chat.Variables {
				add("variable", f.Name, f.JSON)
			}
		}
	}
	if d.rejected != nil {
		add("rejected", string(d.rejected.hash[:]), strconv.FormatBool(d.implicit))
	}
	d.hash = sha256.Sum256(b)
	d.splitKey = binary.LittleEndian.Uint64(d.hash[:])
	if d.rejected != nil { // the pairs of one prompt stay in one split
		if t := d.lastTurn(); t.prompt != 0 {
			d.splitKey = t.splitKey()
		}
	}
	return b
}

// maxWord bounds a run of letters, digits, spaces or symbols. The tokenizer
// merges such a run at once, in memory many times its size.
const maxWord = 1 << 20

var errLongWord = fmt.Errorf("a single word exceeds the limit of %d MiB; remove or split it", maxWord>>20)

// longWord returns the offset of the first word longer than maxWord, or -1.
func longWord(text string) int {
	if len(text) <= maxWord {
		return -1
	}
	var start int
	var previous [3]bool
	for i, r := range text {
		if class := [3]bool{unicode.IsLetter(r), unicode.IsNumber(r), unicode.IsSpace(r)}; class != previous {
			start, previous = i, class
		} else if i-start >= maxWord {
			return start
		}
	}
	return -1
}
