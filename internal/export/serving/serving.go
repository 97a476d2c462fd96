// Package serving derives the commands with which vLLM, llama-server and Ollama give a model the prompt and
// the decoding that it was scored with. All paths are relative to the run directory, so that it can be moved.
// [WriteFiles] writes a run's serving.md and Modelfile.
package serving

import (
	"bytes"
	"crypto/sha256"
	"fmt"

	"github.com/gofsdp/gofsdp/internal/data/chat"
	"github.com/gofsdp/gofsdp/internal/data/pixels"
	"github.com/gofsdp/gofsdp/internal/record"
)

// The files in a run directory. They may hold prompts, so they are no part of an export.
const (
	GuideFile = "serving.md"
	Modelfile = "Modelfile"
)

// Model is what serving needs to know of a run and its export.
type Model struct {
	Data     record.Data
	Step     int // of the export
	Family   string
	Template *chat.Template // nil if the prompts were plain text
	Adapter  *Adapter       // nil if the run has model/
	Redacted []string       // record.Run.Redacted

	// NeedsRounding is set if model/ is in f32, and a server's rounding to nearest would undo its training.
	NeedsRounding bool

	PromptFormats    []string // the distinct values of data.template.prompt, with data.instruction
	InstructsOnce    bool     // see trained.Record
	SequenceLength   int      // the longest of any stage
	ReplyTokens      int      // see trained.Record.ReplyLimit
	CompletionLength int      // GRPO's limit, or 0
	TrainedTokenizer bool
	AddedTokens      bool // this run or an earlier one has added tokens to the base's tokenizer
	Episodes         bool // it was trained with tools that ran, or in an environment

	ImageTokens          int // the limit per image; 0 without images
	MinPixels, MaxPixels int
	TokenSide            int                // in pixels
	Videos               pixels.VideoLimits // zero without videos
	// Coordinates is the unit from which training converted boxes and points, or "".
	Coordinates string
}

// Files returns the guide and the Modelfile, by name.
func Files(m Model) map[string][]byte {
	return map[string][]byte{GuideFile: withChecksum(GuideFile, m.guide()), Modelfile: withChecksum(Modelfile, m.modelfile())}
}

// withChecksum appends the comment from which IsEdited recognizes the content.
func withChecksum(name, content string) []byte {
	comment := fmt.Sprintf("gofsdp rewrites this file unless you edit it. Checksum: %.8x", sha256.Sum256([]byte(content)))
	if name == GuideFile {
		return []byte(content + "\n<!-- " + comment + " -->\n")
	}
	return []byte(content + "\n# " + comment + "\n")
}

// IsEdited reports whether one of the two files has content that Files did not write.
func IsEdited(name string, content []byte) bool {
	end := len(content) - len(withChecksum(name, ""))
	return end < 0 || !bytes.Equal(content, withChecksum(name, string(content[:end])))
}
