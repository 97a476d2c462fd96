package rows

import (
	"encoding/json"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
)

func TestValidJSONEqualsEncodingJSON(t *testing.T) {
	const row, alphabet = `{"a": [1, -0.5e+3, true, null, {}], "b\u00e9\n": "x\\", "c": false}`, "{}[]\",:\\/-+.019eEtfnub \t\r\x00\x1f\x7f\xff"
	random := rand.New(rand.NewPCG(1, 2))
	for range 100_000 {
		b := []byte(row)
		for range 1 + random.IntN(3) {
			at, c := random.IntN(len(b)), alphabet[random.IntN(len(alphabet))]
			b = slices.Replace(b, at, at+random.IntN(2), []byte{c}[:random.IntN(2)]...)
		}
		if validJSON(b) != json.Valid(b) {
			t.Fatalf("%q: got %v", b, validJSON(b))
		}
	}
	for depth, want := range map[int]bool{10_000: true, 10_001: false} {
		if validJSON([]byte(strings.Repeat("[", depth)+strings.Repeat("]", depth))) != want {
			t.Errorf("depth %d: want %v", depth, want)
		}
	}
}
