package vision

import (
	"testing"

	"github.com/gofsdp/gofsdp/model"
)

func TestBuiltinShapesHaveThePublishedParameterCounts(t *testing.T) {
	for name, want := range map[string]int64{
		"qwen2.5-vl-3b": 3_754_622_976, "qwen2.5-vl-7b": 8_292_166_656, "qwen2.5-vl-32b": 33_452_718_336,
	} {
		decoder, _ := model.Builtin(name)
		v, err := model.Source{Name: name}.Vision()
		got := decoder.NumParams()
		for _, p := range Params(v, decoder.Hidden) {
			got += int64(p.Len())
		}
		if got != want || err != nil {
			t.Errorf("%s has %d parameters, want %d: %v", name, got, want, err)
		}
	}
}
