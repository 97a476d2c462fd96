package rowdecode

import (
	"strings"
	"unicode"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
	"github.com/gofsdp/gofsdp/internal/data/chat"
)

// Wording is the fixed text that a setting adds to each prompt.
type Wording struct {
	Instruction
	between []string // the texts between a template's columns
}

var (
	// leadingString matches the forms in which init quotes an instruction: {{ 'Sort.' }} and {{ ['Sort.', text] | paragraphs }}.
	leadingString = lazyregexp.New(`^\{\{\s*(\[?)\s*(?:'((?:[^'\\]|\\.)*)'|"((?:[^"\\]|\\.)*)")\s*(,|\}\})`)
	unescaper     = strings.NewReplacer(`\\`, `\`, `\'`, `'`, `\"`, `"`, `\n`, "\n", `\r`, "\r", `\t`, "\t")
)

// Wordings returns the fixed text of data.instruction and of the templates, from the outermost.
func (s Options) Wordings() (all []Wording) {
	if i := ParseInstruction(s.Instruction); !i.IsZero() {
		all = append(all, Wording{Instruction: i})
	}
	source := s.Template.Prompt
	if source == "" && strings.Contains(s.Template.Completion, "| chat") { // a template of whole chats
		source = s.Template.Completion
	}
	var w Wording
	if m := leadingString.FindStringSubmatch(source); m != nil {
		w.Before = unescaper.Replace(m[2] + m[3])
		if m[1] == "[" {
			w.Before += "\n\n"
		} else {
			source = source[len(m[0]):]
		}
	}
	texts := templateCode.Split(source, -1)
	w.Before += texts[0]
	if last := len(texts) - 1; last > 0 {
		w.between, w.After = texts[1:last], texts[last]
	}
	if !w.IsZero() || len(w.between) > 0 {
		all = append(all, w)
	}
	return all
}

// Remove returns a prompt without the parts of w that it has. A blank line replaces the text between two columns.
func (w Wording) Remove(prompt string) string {
	at := chat.LeadingMedia(prompt)
	done, rest := prompt[:at], strings.TrimPrefix(prompt[at:], w.Before)
	if before, ok := strings.CutSuffix(rest, w.After); ok {
		rest = before
	} else { // Jinja drops the line break that ends a template
		rest = strings.TrimSuffix(rest, strings.TrimRightFunc(w.After, unicode.IsSpace))
	}
	for _, text := range w.between {
		if before, after, ok := strings.Cut(rest, text); ok && text != "" {
			done, rest = done+before+"\n\n", after
		}
	}
	return done + rest
}
