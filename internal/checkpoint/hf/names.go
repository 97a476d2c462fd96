package hf

import (
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/checkpoint/layout"
	"github.com/gofsdp/gofsdp/model"
)

// headName is the name of an untied output head.
var headName = model.Config{}.HeadName()

// wrapperModules are the name components that torch.compile, DDP, FSDP and
// activation checkpointing insert at any depth.
var wrapperModules = []string{"_orig_mod", "module", "_fsdp_wrapped_module", "_checkpoint_wrapped_module"}

func stripWrappers(name string) string {
	isWrapper := func(part string) bool { return slices.Contains(wrapperModules, part) }
	return strings.Join(slices.DeleteFunc(strings.Split(name, "."), isWrapper), ".")
}

// canonicalNames maps stored tensor names to those of a transformers causal LM.
// The decoder may be stored under any prefix, or none, instead of "model.".
func canonicalNames(stored []string) (names map[string]string, prefix string) {
	const decoder, landmark = layout.DecoderPrefix, "layers.0.input_layernorm.weight"
	prefix = decoder
	for _, name := range stored {
		if p, ok := strings.CutSuffix(stripWrappers(name), landmark); ok && !layout.IsCopied(name) {
			prefix = p
			break
		}
	}
	names = make(map[string]string, len(stored))
	for _, name := range stored {
		canonical := stripWrappers(name)
		if strings.HasSuffix("."+canonical, "."+headName) {
			canonical = headName
		} else if rest, ok := strings.CutPrefix(canonical, prefix); ok {
			canonical = decoder + rest
		}
		names[name] = canonical
	}
	return names, prefix
}
