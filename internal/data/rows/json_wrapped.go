package rows

import (
	"cmp"
	"encoding/json/jsontext"
	"fmt"
	"io"

	"github.com/tidwall/gjson"
)

// OutlineItems is the number of items of each list that Options.ChooseList sees.
const OutlineItems = 10

// Outline is the only object of a JSON file, with its lists cut to OutlineItems and its other objects emptied.
type Outline struct {
	Row
	Texts []NestedText // the first texts in the emptied objects
}

// NestedText is the start of a text, or of a list of texts, in an object.
type NestedText struct{ Object, Member, Start string }

const maxNestedTexts = 100

// wrappedList returns the key under which a JSON file keeps its rows, or "" if they are at the top level.
func (f *File) wrappedList(o Options) (string, error) {
	if o.ChooseList == nil {
		return "", nil
	}
	again, err := f.source.Open()
	if err != nil {
		return "", err
	}
	defer again.Close()
	outline, texts := outlineObject(newJSONReader(again.text))
	if outline == nil {
		return "", nil
	}
	return o.ChooseList(Outline{Row{path: f.path, line: 1, object: string(outline)}, texts})
}

// outlineObject returns the parts of an Outline, if the only value of in is an object.
// It returns nil for any other input, whose errors reading the rows reports.
func outlineObject(in *jsonReader) (outline []byte, texts []NestedText) {
	if open, _ := in.ReadToken(); open.Kind() != jsontext.KindBeginObject {
		return nil, nil
	}
	outline = []byte{'{'}
	for in.more() {
		key, err := in.ReadToken()
		if err != nil || len(outline) > MaxRowBytes {
			return nil, nil
		}
		name := key.String()
		noteText := func(member string, value []byte) {
			if len(texts) == maxNestedTexts {
				return
			}
			v := gjson.ParseBytes(value)
			if start := cmp.Or(v.Str, v.Get("0").Str); start != "" {
				texts = append(texts, NestedText{name, member, fmt.Sprintf("%.200s", start)})
			}
		}
		if outline, err = in.appendOutline(appendKey(outline, name), noteText); err != nil {
			return nil, nil
		}
	}
	if _, err := in.ReadToken(); err != nil {
		return nil, nil
	}
	if _, err := in.ReadToken(); err != io.EOF {
		return nil, nil
	}
	return append(outline, '}'), texts
}

// appendOutline consumes the next value, which may exceed MaxRowBytes if its parts do not.
// If it is an object, onMember gets its members.
func (in *jsonReader) appendOutline(b []byte, onMember func(key string, value []byte)) ([]byte, error) {
	open := in.PeekKind()
	if open != jsontext.KindBeginObject && open != jsontext.KindBeginArray {
		scalar, err := in.ReadValue()
		return append(b, scalar...), err
	}
	if _, err := in.ReadToken(); err != nil {
		return nil, err
	}
	b = append(b, byte(open))
	for n := 0; in.more(); n++ {
		var name string
		if open == jsontext.KindBeginObject {
			key, err := in.ReadToken()
			if err != nil {
				return nil, err
			}
			name = key.String()
		}
		item, _, err := in.next()
		if err != nil {
			return nil, err
		}
		if open == jsontext.KindBeginObject {
			onMember(name, item)
		} else if n < OutlineItems {
			if n > 0 {
				b = append(b, ',')
			}
			b = append(b, item...)
		}
	}
	end, err := in.ReadToken()
	return append(b, byte(end.Kind())), err
}

// seekMember consumes an object up to the value of key, which it must have.
func (in *jsonReader) seekMember(key string) error {
	if _, err := in.ReadToken(); err != nil {
		return err
	}
	for {
		name, err := in.ReadToken()
		if err != nil || name.String() == key {
			return err
		}
		if _, err := in.appendOutline(nil, func(string, []byte) {}); err != nil {
			return err
		}
	}
}
