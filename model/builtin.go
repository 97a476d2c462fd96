package model

import (
	"cmp"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/model/visionfamily"
)

// builtin is a shape that needs no download. The published ones are the figures of the base models'
// config.json on the Hub; how many parameters each comes to is in its comment and in a test.
type builtin struct {
	name   string
	config Config
}

var builtins = []builtin{
	{"tiny", qwen2(Config{ // 3,150,144: the quickstart's
		Vocab: 4096, Hidden: 192, Layers: 6, Heads: 3, KVHeads: 1, HeadSize: 64, MLP: 512,
		MaxPositions: 2048, RopeTheta: 10000, Tied: true,
		// With the 0.02 of wide models, attention of one so narrow takes long to begin to learn.
		InitStd: 0.05,
	})},
	{"bench-27m", qwen2(Config{ // 26,753,536
		Vocab: 8192, Hidden: 512, Layers: 8, Heads: 8, KVHeads: 2, HeadSize: 64, MLP: 1408,
		MaxPositions: 4096, RopeTheta: 10000, Tied: true,
	})},
	{"bench-98m", qwen2(Config{ // 97,745,664: the one that speed is judged by
		Vocab: 32000, Hidden: 768, Layers: 12, Heads: 12, KVHeads: 2, HeadSize: 64, MLP: 2048,
		MaxPositions: 4096, RopeTheta: 10000, Tied: true,
	})},
	{"qwen2.5-0.5b", qwen2(Config{ // 494,032,768
		Vocab: 151936, Hidden: 896, Layers: 24, Heads: 14, KVHeads: 2, HeadSize: 64, MLP: 4864,
		MaxPositions: 32768, RopeTheta: 1e6, Tied: true,
	})},
	{"qwen2.5-1.5b", qwen2(Config{ // 1,543,714,304
		Vocab: 151936, Hidden: 1536, Layers: 28, Heads: 12, KVHeads: 2, HeadSize: 128, MLP: 8960,
		MaxPositions: 131072, RopeTheta: 1e6, Tied: true,
	})},
	{"qwen2.5-3b", qwen2(Config{ // 3,085,938,688
		Vocab: 151936, Hidden: 2048, Layers: 36, Heads: 16, KVHeads: 2, HeadSize: 128, MLP: 11008,
		MaxPositions: 32768, RopeTheta: 1e6, Tied: true,
	})},
	{"qwen2.5-7b", qwen2(Config{ // 7,615,616,512
		Vocab: 152064, Hidden: 3584, Layers: 28, Heads: 28, KVHeads: 4, HeadSize: 128, MLP: 18944,
		MaxPositions: 131072, RopeTheta: 1e6,
	})},
	{"qwen2.5-14b", qwen2(Config{ // 14,770,033,664
		Vocab: 152064, Hidden: 5120, Layers: 48, Heads: 40, KVHeads: 8, HeadSize: 128, MLP: 13824,
		MaxPositions: 131072, RopeTheta: 1e6, NormEps: 1e-5,
	})},
	{"qwen2.5-32b", qwen2(Config{ // 32,763,876,352
		Vocab: 152064, Hidden: 5120, Layers: 64, Heads: 40, KVHeads: 8, HeadSize: 128, MLP: 27648,
		MaxPositions: 131072, RopeTheta: 1e6, NormEps: 1e-5,
	})},
	{"qwen2.5-72b", qwen2(Config{ // 72,706,203,648
		Vocab: 152064, Hidden: 8192, Layers: 80, Heads: 64, KVHeads: 8, HeadSize: 128, MLP: 29568,
		MaxPositions: 131072, RopeTheta: 1e6, NormEps: 1e-5,
	})},
	{"qwen2.5-vl-3b", qwen25VL(Config{Vocab: 151936, Hidden: 2048, Layers: 36, Heads: 16, KVHeads: 2, MLP: 11008, Tied: true})}, // as qwen2.5-3b
	{"qwen2.5-vl-7b", qwen25VL(Config{Vocab: 152064, Hidden: 3584, Layers: 28, Heads: 28, KVHeads: 4, MLP: 18944})},             // as qwen2.5-7b
	{"qwen2.5-vl-32b", qwen25VL(Config{Vocab: 152064, Hidden: 5120, Layers: 64, Heads: 40, KVHeads: 8, MLP: 27648})},            // as qwen2.5-32b

	{"qwen3-0.6b", qwen3(Config{Hidden: 1024, Layers: 28, Heads: 16, MLP: 3072, Tied: true})},                   // 596,049,920
	{"qwen3-1.7b", qwen3(Config{Hidden: 2048, Layers: 28, Heads: 16, MLP: 6144, Tied: true})},                   // 1,720,574,976
	{"qwen3-4b", qwen3(Config{Hidden: 2560, Layers: 36, Heads: 32, MLP: 9728, Tied: true})},                     // 4,022,468,096
	{"qwen3-8b", qwen3(Config{Hidden: 4096, Layers: 36, Heads: 32, MLP: 12288})},                                // 8,190,735,360
	{"qwen3-14b", qwen3(Config{Hidden: 5120, Layers: 40, Heads: 40, MLP: 17408})},                               // 14,768,307,200
	{"qwen3-32b", qwen3(Config{Hidden: 5120, Layers: 64, Heads: 64, MLP: 25600})},                               // 32,762,123,264
	{"qwen3.5-0.8b", qwen35(Config{Hidden: 1024, Layers: 24, Heads: 8, KVHeads: 2, MLP: 3584, Tied: true}, 16)}, // 752,393,024
	{"qwen3.5-2b", qwen35(Config{Hidden: 2048, Layers: 24, Heads: 8, KVHeads: 2, MLP: 6144, Tied: true}, 16)},   // 1,881,825,088
	{"qwen3.5-4b", qwen35(Config{Hidden: 2560, Layers: 32, Heads: 16, KVHeads: 4, MLP: 9216, Tied: true}, 32)},  // 4,205,751,296
	{"qwen3.5-9b", qwen35(Config{Hidden: 4096, Layers: 32, Heads: 16, KVHeads: 4, MLP: 12288}, 32)},             // 8,953,803,264
	{"qwen3.5-27b", qwen35(Config{Hidden: 5120, Layers: 64, Heads: 24, KVHeads: 4, MLP: 17408}, 48)},            // 26,895,998,464, also 3.6 and 3.8
	{"qwen3-30b-a3b", Config{ // 30,532,122,624
		Family: "qwen3_moe", QKNorm: true, NormEps: 1e-6, InitStd: 0.02,
		Vocab: 151936, Hidden: 2048, Layers: 48, Heads: 32, KVHeads: 4, HeadSize: 128, MaxPositions: 40960, RopeTheta: 1e6,
		Experts: Experts{Count: 128, Chosen: 8, Width: 768, Normalize: true},
	}},
	{"qwen3.5-35b-a3b", qwen35(Config{ // 34,660,610,688, also 3.6
		Family: hybridExpertsFamily, Hidden: 2048, Layers: 40, Heads: 16, KVHeads: 2,
		Experts: Experts{Count: 256, Chosen: 8, Width: 512, SharedWidth: 512, Normalize: true},
	}, 32)},
	{"smollm2-135m", Config{ // 134,515,008
		Family: "llama", NormEps: 1e-5, InitStd: 1.0 / 24,
		Vocab: 49152, Hidden: 576, Layers: 30, Heads: 9, KVHeads: 3, HeadSize: 64, MLP: 1536,
		MaxPositions: 8192, RopeTheta: 1e5, Tied: true,
	}},
}

// qwen2 adds what all Qwen2 and 2.5 models have in common.
func qwen2(c Config) Config {
	c.Family, c.QKVBias, c.NormEps = "qwen2", true, cmp.Or(c.NormEps, 1e-6)
	c.InitStd = cmp.Or(c.InitStd, 0.02)
	return c
}

// qwen25VL adds what the decoders of all Qwen2.5-VL models have in common.
func qwen25VL(c Config) Config {
	c = qwen2(c)
	c.Family = visionfamily.Qwen25VL + textSuffix
	c.HeadSize = 128
	c.MaxPositions = 128000
	c.RopeTheta = 1e6
	return c
}

// builtinEncoders are the vision encoders of built-in shapes. They have no weights, and serve only for planning.
var builtinEncoders = map[string]Vision{
	"qwen2.5-vl-3b":  qwen25VLEncoder(3420),
	"qwen2.5-vl-7b":  qwen25VLEncoder(3420),
	"qwen2.5-vl-32b": qwen25VLEncoder(3456),
}

func qwen25VLEncoder(mlp int) Vision {
	return Vision{
		Family: visionfamily.Qwen25VL, Layers: 32, Hidden: 1280, Heads: 16, MLP: mlp,
		Channels: 3, PatchSize: 14, TemporalPatchSize: 2, MergeSize: 2, RopeTheta: 10000,
		Window: 4, FullAttention: 1<<7 | 1<<15 | 1<<23 | 1<<31, RopeSections: [3]int{16, 24, 24},
	}
}

// qwen3 adds what all dense Qwen3 models have in common.
func qwen3(c Config) Config {
	c.Family, c.QKNorm, c.NormEps, c.InitStd = "qwen3", true, 1e-6, 0.02
	c.Vocab, c.KVHeads, c.HeadSize, c.MaxPositions, c.RopeTheta = 151936, 8, 128, 40960, 1e6
	return c
}

// qwen35 adds what the decoders of all Qwen3.5 models have in common.
func qwen35(c Config, valueHeads int) Config {
	c.Family, c.QKNorm, c.NormEps, c.InitStd = cmp.Or(c.Family, hybridFamily), true, 1e-6, 0.02
	c.Vocab, c.HeadSize, c.RotarySize, c.MaxPositions, c.RopeTheta = 248320, 256, 64, 262144, 1e7
	c.DeltaNet = DeltaNet{Pattern: "DDDA", KeyHeads: 16, ValueHeads: valueHeads, KeySize: 128, ValueSize: 128}
	return c
}

// Builtin returns the built-in shape of that name.
func Builtin(name string) (Config, bool) {
	for _, b := range builtins {
		if b.name == name {
			return b.config, true
		}
	}
	return Config{}, false
}

// BuiltinNames lists the built-in shapes, small ones first.
func BuiltinNames() []string {
	names := make([]string, len(builtins))
	for i, b := range builtins {
		names[i] = b.name
	}
	return names
}

// nearestBuiltin returns the built-in name that was most likely meant, or "" where none is near.
func nearestBuiltin(name string) string {
	name = strings.ToLower(name)
	if i := strings.LastIndexByte(name, '/'); i >= 0 {
		name = name[i+1:]
	}
	nearest, least := "", 1+len(name)/4
	for _, b := range builtins {
		if d := text.EditDistance(name, b.name, least+1); d <= least && (nearest == "" || d < least) {
			nearest, least = b.name, d
		}
	}
	return nearest
}
