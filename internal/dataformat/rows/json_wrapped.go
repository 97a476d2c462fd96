package rows

import (
	"encoding/json"
	"io"
)

// OutlineItems is the number of items of each list that Options.ChooseList sees.
const OutlineItems = 10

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
	outline := outlineObject(newJSONReader(again.text))
	if outline == nil {
		return "", nil
	}
	return o.ChooseList(Row{path: f.path, line: 1, object: string(outline)})
}

// outlineObject returns the only value of in if it is an object, with its lists cut to OutlineItems and its
// other objects emptied. It returns nil for any other input, whose errors reading the rows reports.
func outlineObject(in *jsonReader) []byte {
	if open, _ := in.Token(); open != json.Delim('{') {
		return nil
	}
	outline := []byte{'{'}
	for in.More() {
		key, _ := in.Token()
		name, ok := key.(string)
		if !ok || len(outline) > MaxRowBytes {
			return nil
		}
		var err error
		if outline, err = in.appendOutline(appendKey(outline, name)); err != nil {
			return nil
		}
	}
	if _, err := in.Token(); err != nil {
		return nil
	}
	if _, err := in.Token(); err != io.EOF {
		return nil
	}
	return append(outline, '}')
}

// appendOutline consumes the next value, which may exceed MaxRowBytes if its parts do not.
func (in *jsonReader) appendOutline(b []byte) ([]byte, error) {
	token, err := in.Token()
	if err != nil {
		return nil, err
	}
	open, ok := token.(json.Delim)
	if !ok {
		scalar, err := json.Marshal(token)
		return append(b, scalar...), err
	}
	b = append(b, byte(open))
	for n := 0; in.More(); n++ {
		if open == '{' {
			if _, err := in.Token(); err != nil { // the key
				return nil, err
			}
		}
		item, _, err := in.next()
		if err != nil {
			return nil, err
		}
		if open == '[' && n < OutlineItems {
			if n > 0 {
				b = append(b, ',')
			}
			b = append(b, item...)
		}
	}
	token, err = in.Token()
	end, _ := token.(json.Delim)
	return append(b, byte(end)), err
}

// seekMember consumes an object up to the value of key, which it must have.
func (in *jsonReader) seekMember(key string) error {
	if _, err := in.Token(); err != nil {
		return err
	}
	for {
		name, err := in.Token()
		if err != nil || name == key {
			return err
		}
		if _, err := in.appendOutline(nil); err != nil {
			return err
		}
	}
}
