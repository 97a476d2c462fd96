package model

import "testing"

// parameterCount counts by hand, apart from the parameter table. A tied head counts once.
func parameterCount(c Config) int {
	q, kv := c.Heads*c.HeadSize, c.KVHeads*c.HeadSize
	block := 2*q*c.Hidden + 2*kv*c.Hidden + 3*c.Hidden*c.MLP + 2*c.Hidden
	x := c.Experts
	block += c.Hidden * (x.Count*(3*x.Width+1) + 3*x.SharedWidth + min(x.SharedWidth, 1))
	if c.QKVBias {
		block += q + 2*kv
	}
	if c.QKNorm {
		block += 2 * c.HeadSize
	}
	total := c.Vocab*c.Hidden + c.Layers*block + c.Hidden
	if n := c.DeltaNet; n.Pattern != "" { // a gate in every attention block, and DeltaNet in place of three in four
		keys, values := n.KeyHeads*n.KeySize, n.ValueHeads*n.ValueSize
		delta := (2*keys+3*values+2*n.ValueHeads)*c.Hidden + 4*(2*keys+values) + 2*n.ValueHeads + n.ValueSize
		total += c.Layers / 4 * (q*c.Hidden + 3*(delta-2*(q+kv)*c.Hidden-2*c.HeadSize))
	}
	if !c.Tied {
		total += c.Vocab * c.Hidden
	}
	return total
}

func TestBuiltInShapesAreConsistentAndHaveAsManyParametersAsTheyClaim(t *testing.T) {
	// Of the published models these are the totals that the Hub shows for their safetensors.
	want := map[string]int{
		"tiny":         3_150_144,
		"bench-27m":    26_753_536,
		"bench-98m":    97_745_664,
		"qwen2.5-0.5b": 494_032_768,
		"qwen2.5-1.5b": 1_543_714_304,
		"qwen2.5-3b":   3_085_938_688,
		"qwen2.5-7b":   7_615_616_512,
		"qwen2.5-14b":  14_770_033_664,
		"qwen2.5-32b":  32_763_876_352,
		"qwen2.5-72b":  72_706_203_648,
		"qwen3-0.6b":   596_049_920,
		"qwen3-1.7b":   1_720_574_976,
		"qwen3-4b":     4_022_468_096,
		"qwen3-8b":     8_190_735_360,
		"qwen3-14b":    14_768_307_200,
		"qwen3-32b":    32_762_123_264,
		"qwen3.5-0.8b": 752_393_024, // Qwen3.5's are the decoder's alone, as transformers counts it
		"qwen3.5-2b":   1_881_825_088,
		"qwen3.5-4b":   4_205_751_296,
		"qwen3.5-9b":   8_953_803_264,
		"qwen3.5-27b":  26_895_998_464,

		"qwen2.5-vl-3b":  3_085_938_688, // the decoders
		"qwen2.5-vl-7b":  7_615_616_512,
		"qwen2.5-vl-32b": 32_763_876_352,

		"qwen3-30b-a3b":   30_532_122_624,
		"qwen3.5-35b-a3b": 34_660_610_688,
		"smollm2-135m":    134_515_008,
	}
	for _, name := range BuiltinNames() {
		c, ok := Builtin(name)
		if !ok {
			t.Errorf("%s: listed, but not there", name)
		}
		for _, m := range c.check() {
			t.Errorf("%s: %s: %s", name, m.field, m.what)
		}
		if got := parameterCount(c); got != want[name] {
			t.Errorf("%s: %d parameters, want %d", name, got, want[name])
		}
	}
	if len(BuiltinNames()) != len(want) {
		t.Errorf("%d built-in shapes, want %d", len(BuiltinNames()), len(want))
	}
}

func TestAMisspeltShapeIsRecognised(t *testing.T) {
	for name, want := range map[string]string{
		"qwen2.5-05b":       "qwen2.5-0.5b",
		"Qwen2.5-1.5B":      "qwen2.5-1.5b",
		"Qwen/Qwen2.5-3B":   "qwen2.5-3b",
		"tny":               "tiny",
		"smollm-135m":       "smollm2-135m",
		"qwen3_0.6b":        "qwen3-0.6b",
		"bench98m":          "bench-98m",
		"gpt2":              "",
		"mistral-large-123": "",
		"":                  "",
	} {
		if got := nearestBuiltin(name); got != want {
			t.Errorf("%q: %q, want %q", name, got, want)
		}
	}
}
