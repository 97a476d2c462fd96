package chat

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/tidwall/gjson"

	"github.com/gofsdp/gofsdp/internal/base/textfile"
	"github.com/gofsdp/gofsdp/internal/storage/hfcache"
)

// ErrNoTemplate is returned by Load for a model without a chat template.
var ErrNoTemplate = errors.New("the model has no chat template; set data.chat_template to a Jinja file or to a model that has one, such as this model's instruct version, and train with it")

// maxFileBytes bounds a template file or a tokenizer config.
const maxFileBytes = 64 << 20

// modelFiles is what a model's files say about chats.
type modelFiles struct {
	source, path  string            // the template and its file
	special       map[string]string // bos_token and the like
	thinking      Thinking
	mixedThinking bool
}

// compile compiles a template for the model.
func (m modelFiles) compile(source string) (*Template, error) {
	source, exported := cutDefault(source)
	t, err := newTemplate(source, m.special)
	t.thinking = cmp.Or(m.thinking, exported)
	t.mixedThinking = m.mixedThinking
	t.exportedDefault = exported
	return t, err
}

// Load reads the template of a model directory from chat_template.jinja,
// tokenizer_config.json or chat_template.json, in that order, except where hfcache.ProcessorTemplate applies.
func Load(dir string) (*Template, error) {
	m, err := readModel(dir)
	if err != nil {
		return nil, err
	}
	if m.source == "" {
		return nil, ErrNoTemplate
	}
	t, err := m.compile(m.source)
	if err != nil {
		return nil, fmt.Errorf("%s: chat template: %w", m.path, err)
	}
	return t, nil
}

// New compiles a template for the tokenizer in dir, which supplies eos_token and the like.
func New(source, dir string) (*Template, error) {
	m, err := readModel(dir)
	if err != nil {
		return nil, err
	}
	return m.compile(source)
}

// LoadFrom reads the template that data.chat_template names, a file or a model
// directory, for the tokenizer in dir. An empty path means the template in dir.
func LoadFrom(path, dir string) (*Template, error) {
	if path == "" {
		return Load(dir)
	}
	from, err := readNamed(path)
	if err != nil {
		return nil, fmt.Errorf("data.chat_template: %w", err)
	}
	t, err := New(from.source, dir)
	if err != nil {
		return nil, fmt.Errorf("data.chat_template: %s: %w", from.path, err)
	}
	for _, name := range []string{"bos_token", "eos_token"} {
		theirs, ours := from.special[name], t.special[name]
		switch used := regexp.MustCompile(`\b` + name + `\b`).MatchString(t.source); {
		case used && ours == "":
			t.notes = append(t.notes, fmt.Sprintf("the template uses %s, which the trained model's tokenizer does not define", name))
		case used && theirs != "" && theirs != ours:
			t.notes = append(t.notes, fmt.Sprintf("%s is %q in %s, but is printed as the trained model's %q; to keep the former, write it into a copy of the template", name, theirs, path, ours))
		}
	}
	return t, nil
}

// readNamed reads a template file or a model directory that must have a template.
func readNamed(path string) (m modelFiles, err error) {
	info, err := os.Stat(path)
	switch {
	case err != nil:
		return m, fmt.Errorf("%w; name a Jinja file or a model", err)
	case info.IsDir():
		m, err = readModel(path)
	default:
		m.special = map[string]string{}
		err = m.read(path)
	}
	if err == nil && !strings.Contains(m.source, "messages") {
		err = fmt.Errorf("%s has no chat template; name an instruct model, or a Jinja file that prints the variable messages", path)
	}
	return m, err
}

func readModel(dir string) (modelFiles, error) {
	m := modelFiles{special: map[string]string{}}
	if dir == "" {
		return m, nil
	}
	// Later files override earlier ones.
	for _, name := range []string{"special_tokens_map.json", "chat_template.json", "tokenizer_config.json", "chat_template.jinja"} {
		if err := m.read(filepath.Join(dir, name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return m, err
		}
	}
	const processorFile = "chat_template.json"
	read, path := hfcache.Reader(dir), filepath.Join(dir, processorFile)
	if source := hfcache.ProcessorTemplate(read); source != "" {
		m.source, m.path = source, path
	}
	// A damaged file must not silently leave the tokenizer's template for text alone in its place.
	text := string(read(processorFile))
	if filepath.Ext(m.path) == ".json" && !strings.Contains(m.source, ImagePad) && strings.Contains(text, ImagePad) && !gjson.Valid(text) {
		return m, fmt.Errorf("%s is not valid JSON; copy it again from the original model", path)
	}
	return m, nil
}

// read adds what a Jinja file or a JSON config defines.
func (m *modelFiles) read(path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	file, err := io.ReadAll(io.LimitReader(f, maxFileBytes+1))
	if err != nil {
		return err
	}
	if len(file) > maxFileBytes {
		return fmt.Errorf("%s is too large for a chat template or a tokenizer config", path)
	}
	text := string(textfile.Decode(file))
	if filepath.Ext(path) == ".json" {
		config := gjson.Parse(text)
		if value := config.Get(thinkingKey); value.IsBool() {
			m.thinking, m.mixedThinking = Thinking(value.Raw), config.Get(MixedThinkingKey).Bool()
		}
		text = parseConfig(config, m.special)
	}
	if text != "" {
		m.source, m.path = text, path
	}
	return nil
}

// parseConfig adds a config's special tokens to special and returns its template.
func parseConfig(config gjson.Result, special map[string]string) string {
	for key, token := range config.ForEach {
		if !strings.HasSuffix(key.Str, "_token") {
			continue
		}
		if token.IsObject() {
			token = token.Get("content")
		}
		if token.Type == gjson.String {
			special[key.Str] = token.Str
		}
	}
	template := config.Get("chat_template")
	if template.IsArray() {
		template = template.Get(`#(name=="default").template`)
	}
	return template.Str
}
