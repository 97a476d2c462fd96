package rowdecode

import (
	"fmt"
	"slices"
	"strings"

	"github.com/tidwall/gjson"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
	"github.com/gofsdp/gofsdp/internal/data/chat"
	"github.com/gofsdp/gofsdp/internal/data/columns"
	"github.com/gofsdp/gofsdp/internal/data/rows"
)

// ChooseList is rows.Options.ChooseList: it returns the key of the rows in a file that is one JSON object,
// rows.Members if it has a row under each id, or "" if that object is itself a row.
func (x *Decoder) ChooseList(outline rows.Outline, log func(string, ...any)) (string, error) {
	members := chat.AppendColumns(nil, outline.Row)
	if each := x.Templates.Each; each != nil && hasOwnMember(members, each.Column()) {
		return "", nil
	}
	isRow := func(m chat.Column) bool {
		return m.Value.IsObject() && !slices.Contains(x.Columns, m.Name) && columns.RoleOf(m.Name) != columns.Content
	}
	if len(members) > 2 && !slices.ContainsFunc(members, func(m chat.Column) bool { return !isRow(m) }) {
		log("data: reading the members of the object in %s as rows", outline.Path())
		return rows.Members, nil
	}
	var best []string // the lists whose rows have the most expected columns
	most, long := 0, false
	for _, m := range members {
		first := m.Value.Get("0")
		if !m.Value.IsArray() || !first.IsObject() {
			continue
		}
		n := x.expectedColumns(first)
		if isTurn(m.Name, first, n) {
			return "", nil
		}
		if n > most {
			best, most = nil, n
		}
		long = long || len(m.Value.Array()) == rows.OutlineItems
		if n == most {
			best = append(best, m.Name)
		}
	}
	switch {
	case best == nil, x.readsAsRow(outline.Row, most, long), x.resemblesRow(members, most, long):
		return "", nil
	case len(best) > maxNamed:
		return "", fmt.Errorf("the JSON object has %d lists of rows, such as %.40q; join them with: jq '[.[] | arrays | .[]]' FILE > rows.json",
			len(best), best[:3])
	case len(best) > 1:
		likeliest := slices.MaxFunc(best, func(a, b string) int { return numTexts(members.Get(a)) - numTexts(members.Get(b)) })
		return "", fmt.Errorf("the JSON object has several lists of rows, %.40q; save the one to read as a file of its own, as with jq '.[%.40q]'", best, likeliest)
	}
	log("data: reading the list %.40q of %s", best[0], outline.Path())
	ignored := nestedDocumentTexts(outline)
	for _, m := range members {
		if m.Name != best[0] && !chat.IsEmpty(m.Value) &&
			(columns.RoleOf(m.Name) == columns.Content || columns.IsDocumentText(m.Name, m.Value) ||
				m.Value.IsArray() && m.Value.Get("0").IsObject()) {
			ignored = append(ignored, m.Name)
		}
	}
	if ignored != nil {
		log("warning: %s: ignored beside that list: %.40q; if it matters, name it with gofsdp init --prompt-column, and the list's columns as in '%.40s.*.NAME'",
			outline.Path(), ignored[:min(len(ignored), maxNamed)], best[0])
	}
	return best[0], nil
}

// numTexts counts the strings among the members of a list's first row.
func numTexts(list gjson.Result) (n int) {
	for _, value := range list.Get("0").ForEach {
		if value.Type == gjson.String {
			n++
		}
	}
	return n
}

// nestedDocumentTexts returns the paths of the texts in the outline's objects that a list beside them may be about.
func nestedDocumentTexts(outline rows.Outline) (paths []string) {
	for _, t := range outline.Texts {
		text := gjson.Result{Type: gjson.String, Str: t.Start}
		if columns.IsDocumentText(t.Object, text) && columns.IsDocumentText(t.Member, text) {
			paths = append(paths, t.Object+"."+t.Member)
		}
	}
	return paths
}

// isTurn reports whether item, the first of the list under key, is part of one chat and not a row.
func isTurn(key string, item gjson.Result, expectedColumns int) bool {
	holdsChat := slices.ContainsFunc(item.Get("@values").Array(), func(v gjson.Result) bool { return v.IsArray() && v.Get("0").IsObject() })
	return isMessage(item) || expectedColumns == 0 && (!holdsChat || chat.RoleOf(item) != "") && len(chat.Messages(item)) == 1 ||
		columns.ContainsFold(columns.TurnListNames, key) && !holdsChat && expectedColumns < 2
}

// readsAsRow reports whether the settings can read the object as a row. inList is the number of expected
// columns in the rows of its lists, and long is set if one of those has many.
func (x *Decoder) readsAsRow(outline rows.Row, inList int, long bool) bool {
	own := x.expectedColumns(gjson.Parse(outline.JSON()))
	if x.Options.Template.IsSet() {
		return own >= max(inList, 1)
	} else if long && inList > own {
		return false
	}
	found, err := x.Detect(outline)
	// isTurn has accepted a list of messages, so a list under that name holds chats.
	return err == nil && !(inList > 0 && columns.ContainsFold(columns.TurnListNames, found[0].Columns[0]) && len(found[0].Columns) == 1)
}

// resemblesRow reports whether an object is an example, although these settings have no layout for it.
func (x *Decoder) resemblesRow(members chat.Columns, inList int, long bool) bool {
	hasAny := func(names ...string) bool {
		return slices.ContainsFunc(members, func(m chat.Column) bool {
			return !chat.IsEmpty(m.Value) && columns.ContainsFold(names, m.Name)
		})
	}
	asks := hasAny(columns.TaskPrompts...) || hasAny("instruction", "query")
	answers := hasAny(columns.TaskAnswers...) || hasAny("answers", "completion", "response", "output")
	hasContent := slices.ContainsFunc(members, func(m chat.Column) bool {
		return m.Value.Str != "" && columns.RoleOf(m.Name) == columns.Content
	})
	return asks && answers || inList == 0 && (hasContent && !long || members.Get(x.Options.TextKey).Str != "" && !x.Options.Template.IsSet())
}

func (x *Decoder) expectedColumns(object gjson.Result) (n int) {
	for key := range object.ForEach {
		if slices.Contains(x.Columns, key.Str) {
			n++
		}
	}
	return n
}

// maxNamed bounds the members that a warning names.
const maxNamed = 10

// hasOwnMember reports whether an object has a member that the items of its lists lack.
func hasOwnMember(members chat.Columns, name string) bool {
	return members.Get(name).Exists() && !slices.ContainsFunc(members, func(m chat.Column) bool {
		return m.Value.IsArray() && columns.Get(m.Value.Get("0"), name).Exists()
	})
}

// IsDocument reports whether a file that is one JSON object stays one row while its columns are chosen: because one of
// the named paths starts at it, or without any, because reading one of its lists would lose text.
func (x *Decoder) IsDocument(outline rows.Outline, named []string) bool {
	members := chat.AppendColumns(nil, outline.Row)
	if len(named) > 0 || x.Options.Template.IsSet() || !x.Options.detectsLayout() {
		return slices.ContainsFunc(named, func(path string) bool {
			top, _, _ := strings.Cut(path, ".")
			return hasOwnMember(members, top)
		})
	}
	if slices.ContainsFunc(members, func(m chat.Column) bool { return columns.IsDocumentText(m.Name, m.Value) }) {
		return true
	}
	// Lists with the same columns are splits. Others are parts, such as a transcript and the questions about it.
	shapes := map[string]bool{}
	for _, m := range members {
		if first := m.Value.Get("0"); first.IsObject() {
			shapes[first.Get("@keys").Raw] = true
		}
	}
	if len(shapes) > 0 && nestedDocumentTexts(outline) != nil {
		return true
	}
	_, ambiguous := x.ChooseList(outline, func(string, ...any) {})
	return ambiguous != nil && len(shapes) > 1
}

// chatID matches the name of a column that assigns the messages of a table to their chats.
var chatID = lazyregexp.New(`(?i)conv|dialog|session|thread|chat|tree|parent`)

// IsMessage is rows.Options.IsMessage. An object that the settings read as a row is none.
func (x *Decoder) IsMessage(first rows.Row) bool {
	item := gjson.Parse(first.JSON())
	return !x.Templates.wholeRow && x.expectedColumns(item) == 0 &&
		chat.Messages(item) != nil && !slices.ContainsFunc(first.Keys(), chatID.MatchString)
}
