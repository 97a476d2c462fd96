package serving

import (
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/redact"
	"github.com/gofsdp/gofsdp/internal/record"
)

// FieldPrefix is the place of record.Serving in run.json.
const FieldPrefix = "data.serving."

// RedactedFields returns the entries of record.Run.Redacted for the fields of s that have a credential.
func RedactedFields(s record.Serving) (fields []string) {
	for name, value := range map[string]string{"system": s.System, "tools": s.Tools, "variables": s.Variables, "request": s.Request} {
		if redact.Field(name, value) != value {
			fields = append(fields, FieldPrefix+name)
		}
	}
	return fields
}

// lacksText reports whether a text has lost a credential. It is made of the values whose keys in the data section end
// with names. Earlier releases did not record that, so for their runs the mark decides.
func (m Model) lacksText(text string, names ...string) bool {
	isSource := func(key string) bool {
		return strings.HasPrefix(key, "data.") && slices.Contains(names, key[strings.LastIndex(key, ".")+1:])
	}
	return strings.Contains(text, redact.Mark) && (m.Redacted == nil || slices.ContainsFunc(m.Redacted, isSource))
}

func (m Model) modelfileLacksText() bool {
	return m.lacksText(m.ollamaTemplate(), "system", "variables")
}

const redactionNote = redact.Mark + " in place of text that looked like a credential"
