package chat

import "strings"

// defaultLine returns the first line of an exported template, which sets the default of enable_thinking.
func defaultLine(mode Thinking) string {
	return "{%- if enable_thinking is not defined %}{%- set enable_thinking = " + string(mode) + " %}{%- endif %}\n"
}

// cutDefault separates a template from its defaultLine. Templates are compiled without that line, so that
// a checkpoint or an export reads data exactly as its base does.
func cutDefault(source string) (rest string, mode Thinking) {
	for _, mode := range []Thinking{ThinkingOff, ThinkingOn} {
		if rest, found := strings.CutPrefix(source, defaultLine(mode)); found {
			return rest, mode
		}
	}
	return source, ""
}

// SourceDefaultingTo returns the source of a template that uses mode unless the caller sets enable_thinking.
// An empty mode keeps the default of the template's authors. changed is false if the loaded file has that source.
func (t *Template) SourceDefaultingTo(mode Thinking) (source string, changed bool) {
	c := Conversation{Messages: []Message{{Role: User, Content: "Q"}}}
	byDefault, _ := t.Render(c, true)
	c.thinking = mode
	if inMode, _ := t.Render(c, true); inMode == byDefault {
		return t.source, t.exportedDefault != ""
	}
	return defaultLine(mode) + t.source, t.exportedDefault != mode
}
