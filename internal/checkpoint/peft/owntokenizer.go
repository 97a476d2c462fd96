package peft

import "github.com/gofsdp/gofsdp/internal/storage/hfcache"

// HasOwnTokenizer reports whether dir is an adapter that gofsdp exported with its tokenizer, chat template
// and image processor, so that prompts can be rendered without its base.
func HasOwnTokenizer(dir string) bool {
	has := hfcache.In(dir)
	return has(hfcache.AdapterBaseFile) && has(hfcache.TokenizerFile)
}
