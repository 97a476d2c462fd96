package chat

import (
	"encoding/json"
	"strconv"
	"testing"
	"unicode/utf8"

	"github.com/tidwall/gjson"
)

// pythonCells maps what Python's str prints to JSON, or to "" if it is not read.
var pythonCells = map[string]string{
	`[{'role': 'user', 'content': "It's"}]`:                      `[{"role":"user","content":"It's"}]`,
	`['a\'"\\\n\t', '\xa0\u200b\U000e0001é']`:                    `["a'\"\\\n\t","` + "\u00a0\u200b\U000e0001é" + `"]`,
	`{'a': None, 'b': [True, False, nan], 'c': (-1.5e-07,)}`:     `{"a":null,"b":[true,false,null],"c":[-1.5e-07]}`,
	"[{'a': 1}\n {'a': array([{'b': 2}],\n      dtype=object)}]": `[{"a":1},{"a":[{"b":2}]}]`,
	`[{'a': array(['x'], dtype='<U1'), 'b': array([1, 2])}]`:     `[{"a":["x"],"b":[1,2]}]`,
	`[{"role": "user"}]`:                    "",
	`[{'role': 'user', 'content': 'cut of`:  "",
	`[{'a': 1} ... {'a': 2}]`:               "",
	`['a'] is a list`:                       "",
	`[1 2]`:                                 "",
	`['\q']`:                                "",
	`[{'when': datetime.date(2024, 1, 1)}]`: "",
	`[)]`:                                   "",
}

func TestFromPython(t *testing.T) {
	for cell, want := range pythonCells {
		got, ok := FromPython(gjson.Result{Type: gjson.String, Str: cell})
		if ok != (want != "") || ok && got.Get("@ugly").Raw != want {
			t.Errorf("%s: got %s, %v; want %s", cell, got.Raw, ok, want)
		}
	}
}

func FuzzFromPython(f *testing.F) {
	for cell := range pythonCells {
		f.Add(cell)
	}
	f.Fuzz(func(t *testing.T, cell string) {
		if !utf8.ValidString(cell) {
			return // rows are always UTF-8
		}
		if got, ok := FromPython(gjson.Result{Type: gjson.String, Str: cell}); ok &&
			!(json.Valid([]byte(got.Raw)) && utf8.ValidString(got.Raw)) {
			t.Errorf("%q gives %q", cell, got.Raw)
		}
		// Go's quoting of valid UTF-8 is a Python literal too.
		got, ok := FromPython(gjson.Result{Type: gjson.String, Str: "{'k': " + strconv.Quote(cell) + "}"})
		var back struct{ K string }
		if !ok || json.Unmarshal([]byte(got.Raw), &back) != nil || back.K != cell {
			t.Errorf("%q comes back as %q", cell, got.Raw)
		}
	})
}
