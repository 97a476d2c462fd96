package peft

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"github.com/gofsdp/gofsdp/internal/base/atomicfile"
	"github.com/gofsdp/gofsdp/internal/base/textfile"
	"github.com/gofsdp/gofsdp/internal/base/usercache"
	"github.com/gofsdp/gofsdp/internal/data/chat"
	"github.com/gofsdp/gofsdp/internal/data/tokenizer"
	"github.com/gofsdp/gofsdp/internal/storage/hfcache"
	"github.com/gofsdp/gofsdp/model"
)

const (
	tokenizerConfigFile  = hfcache.TokenizerConfigFile
	generationConfigFile = "generation_config.json"
	templateFile         = "chat_template.jinja"
)

// supersededBy names the file that, in an adapter, makes a file of the base obsolete. An older
// special_tokens_map.json would otherwise override the adapter's eos_token.
var supersededBy = map[string]string{
	"special_tokens_map.json": tokenizerConfigFile, "added_tokens.json": tokenizerConfigFile,
	"vocab.json": hfcache.TokenizerFile, "merges.txt": hfcache.TokenizerFile, "tokenizer.model": hfcache.TokenizerFile,
}

// companions are tokenizer and generation files by name.
type companions map[string][]byte

func readCompanions(dir string, names ...string) (companions, error) {
	files := companions{}
	for _, name := range names {
		path := filepath.Join(dir, name)
		content, err := textfile.Read(path)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err == nil && filepath.Ext(name) == ".json" && !json.Valid(content) {
			err = fmt.Errorf("%s: %w", path, cmp.Or(hfcache.CheckPlaceholder(content), errors.New("invalid JSON; restore the file")))
		}
		if err != nil {
			return nil, err
		}
		files[name] = content
	}
	return files, nil
}

// field returns the value at a path of keys in a file, or nil.
func (files companions) field(name string, keys ...string) json.RawMessage {
	value := json.RawMessage(files[name])
	for _, key := range keys {
		var object map[string]json.RawMessage
		_ = json.Unmarshal(value, &object) // anything else has no fields
		if value = object[key]; string(value) == "null" {
			return nil
		}
	}
	return value
}

func (files companions) setField(name, key string, value any) {
	var object map[string]json.RawMessage
	if json.Unmarshal(files[name], &object) != nil || object == nil {
		object = map[string]json.RawMessage{}
	}
	object[key] = encodeJSON(value)
	delete(object, "_from_model_config") // it lets transformers 4 discard generation_config.json
	files[name] = encodeJSON(object)
}

// template returns the chat template, or the JSON that holds it, or nil.
func (files companions) template() []byte {
	if source := files[templateFile]; source != nil {
		return source
	}
	if source := hfcache.ProcessorTemplate(func(name string) []byte { return files[name] }); source != "" {
		return []byte(source)
	}
	var source string
	if value := files.field(tokenizerConfigFile, "chat_template"); json.Unmarshal(value, &source) == nil {
		return []byte(source)
	} else if value != nil {
		return value
	}
	return files["chat_template.json"]
}

func (files companions) hasTemplate() bool { return files.template() != nil }

// stops returns the first eos_token_id that is set in the generation settings and config.json.
func (files companions) stops() (ids []int32) {
	const key = "eos_token_id"
	for _, value := range [][]byte{
		files.field(generationConfigFile, key),
		files.field(hfcache.ConfigFile, key),
		files.field(hfcache.ConfigFile, "text_config", key),
	} {
		if json.Unmarshal(value, &ids) == nil || value != nil && json.Unmarshal(fmt.Appendf(nil, "[%s]", value), &ids) == nil {
			return ids
		}
	}
	return nil
}

// eos returns the id of the tokenizer's eos_token, if that is an added token.
func (files companions) eos() []int32 {
	type token struct {
		ID      int32
		Content string
	}
	var added []token
	_ = json.Unmarshal(files.field(hfcache.TokenizerFile, "added_tokens"), &added) // package tokenizer reports errors
	for _, name := range []string{tokenizerConfigFile, "special_tokens_map.json"} {
		var eos token
		if value := files.field(name, "eos_token"); json.Unmarshal(value, &eos.Content) != nil {
			_ = json.Unmarshal(value, &eos)
		}
		if i := slices.IndexFunc(added, func(t token) bool { return t.Content == eos.Content }); i >= 0 {
			return []int32{added[i].ID}
		}
	}
	return nil
}

// combine adds to an adapter's files those that only its base has. Generation stops at the
// stop tokens of both, and at the tokenizer's eos_token.
func combine(own, base companions) companions {
	files := maps.Clone(own)
	for _, name := range hfcache.Companions {
		isTemplate := name == templateFile || name == "chat_template.json"
		if base[name] != nil && own[name] == nil && own[supersededBy[name]] == nil && !(isTemplate && own.hasTemplate()) {
			files[name] = base[name]
		}
	}
	if !files.hasTemplate() && base.hasTemplate() { // it is in the base's tokenizer_config.json
		files.setField(tokenizerConfigFile, "chat_template", base.field(tokenizerConfigFile, "chat_template"))
	}
	var stops []int32
	eos := files.eos()
	for _, id := range slices.Concat(files.stops(), base.stops(), eos) {
		if !slices.Contains(stops, id) {
			stops = append(stops, id)
		}
	}
	agreed := files[generationConfigFile] == nil && slices.Equal(stops, eos) && slices.Equal(stops, base.stops())
	if !agreed && !slices.Equal(stops, files.stops()) {
		files.setField(generationConfigFile, "eos_token_id", stops)
	}
	return files
}

// TokenizerDir returns a directory with the adapter's tokenizer and generation files. Each is the
// adapter's if it has one, and otherwise the base's. The stop tokens include the end of turn of a
// template that the adapter brings. A mixture is written to the user's cache.
func (f *Folder) TokenizerDir(base model.Source) (string, error) {
	has := hfcache.In(f.Dir)
	if !slices.ContainsFunc(hfcache.Companions, has) {
		return base.Dir, nil
	}
	if base.Dir == "" || f.Base.Seed != nil {
		return f.Dir, nil
	}
	own, err := readCompanions(f.Dir, hfcache.Companions...)
	if err != nil {
		return "", err
	}
	names := slices.DeleteFunc(slices.Clone(hfcache.Companions), func(name string) bool {
		return has(hfcache.TokenizerFile) && (name == hfcache.TokenizerFile || supersededBy[name] == hfcache.TokenizerFile) // large and unused
	})
	fromBase, err := readCompanions(base.Dir, append(names, hfcache.ConfigFile)...)
	if err != nil {
		return "", err
	}
	files := combine(own, fromBase)
	if !has(hfcache.AdapterBaseFile) && lacksOnlyImages(f.Dir, base.Dir) {
		files[templateFile] = fromBase.template()
	}
	dir, err := f.dirWith(files, own)
	// gofsdp's own adapters list the tokens that they were trained to stop at.
	foreign := !has(hfcache.AdapterBaseFile) || !bytes.Equal(own.template(), fromBase.template()) && !own.sampledPastEndOfTurn()
	if err == nil && foreign && own.hasTemplate() && files.addEndOfTurn(dir, fromBase) {
		return f.dirWith(files, own)
	}
	return dir, err
}

// sampledPastEndOfTurn reports whether the adapter was trained by GRPO on prompts without the chat template's markup.
func (files companions) sampledPastEndOfTurn() bool {
	records := func(key string) bool { return files.field(tokenizerConfigFile, hfcache.RecordKey, key) != nil }
	return records("max_completion_length") && !records("stop_tokens")
}

// lacksOnlyImages reports whether an adapter's chat template prints text as its base's does, but no images.
// Older versions of LLaMA-Factory saved such a template.
func lacksOnlyImages(adapterDir, baseDir string) bool {
	own, err := chat.Load(adapterDir)
	if err != nil {
		return false
	}
	base, err := chat.Load(baseDir)
	if err != nil || base.CheckImages(chat.Conversation{}) != nil || own.CheckImages(chat.Conversation{}) == nil {
		return false
	}
	probe := chat.Conversation{Messages: []chat.Message{
		{Role: chat.User, Content: "Q"}, {Role: chat.Assistant, Content: "A"}, {Role: chat.User, Content: "R"},
	}}
	want, _ := base.Render(probe, true)
	got, err := own.Render(probe, true)
	return err == nil && got == want
}

// addEndOfTurn adds the token with which the chat template ends a reply to the stop tokens, and
// reports whether it was missing. dir holds the files.
func (files companions) addEndOfTurn(dir string, base companions) bool {
	template, err := chat.Load(dir)
	if err != nil {
		return false // the commands that need a template or a tokenizer report its errors
	}
	tok, err := tokenizer.Load(filepath.Join(dir, hfcache.TokenizerFile))
	if err != nil {
		return false
	}
	stops, ends := files.stops(), template.StopTokens(tok)
	if stops == nil {
		stops = base.stops()
	}
	if len(ends) == 0 || slices.Contains(stops, ends[0]) {
		return false
	}
	if id, ok := tok.EndOfText(); ok && len(stops) == 0 && id != ends[0] {
		stops = []int32{id} // readers take the first as the end of text
	}
	files.setField(generationConfigFile, "eos_token_id", append(stops, ends...))
	return true
}

// dirWith returns a directory that has files. own are those in the adapter's.
func (f *Folder) dirWith(files, own companions) (string, error) {
	if maps.EqualFunc(files, own, bytes.Equal) {
		return f.Dir, nil
	}
	dir, err := files.store()
	if err != nil {
		return "", fmt.Errorf("combining the tokenizer files of %s and its base: %w; set XDG_CACHE_HOME to a writable directory", f.Dir, err)
	}
	return dir, nil
}

// store writes the files to a directory that is named after their content. Processes may do so at once.
func (files companions) store() (string, error) {
	cache, err := usercache.Dir()
	if err != nil {
		return "", err
	}
	h := sha256.New()
	for _, name := range slices.Sorted(maps.Keys(files)) {
		fmt.Fprintf(h, "%s %x\n", name, sha256.Sum256(files[name]))
	}
	dir := filepath.Join(cache, "adapter-tokenizers", fmt.Sprintf("%.10x", h.Sum(nil)))
	errs := []error{os.MkdirAll(dir, 0o777)}
	for name, content := range files {
		errs = append(errs, atomicfile.EnsureContent(filepath.Join(dir, name), content, 0o666))
	}
	return dir, cmp.Or(errs...)
}
