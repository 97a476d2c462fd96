package recipe

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/tidwall/gjson"
	"go.yaml.in/yaml/v3"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/base/textfile"
)

// The limits of a file that a recipe names. docs/migrating.md states them.
const (
	maxFileBytes = 1 << 20
	maxDepth     = 32
	maxValues    = 100_000 // after aliases are expanded
)

// readText returns a file as UTF-8 with Unix line ends, as Python's text mode does.
func readText(path string) (string, error) {
	f, err := os.Open(text.ExpandHome(path))
	if errors.Is(err, fs.ErrNotExist) && filepath.IsAbs(text.ExpandHome(path)) {
		return "", fmt.Errorf("%s does not exist; put its path on this machine in the command", path)
	} else if errors.Is(err, fs.ErrNotExist) {
		return "", fmt.Errorf("%s does not exist; run init in the directory that the recipe runs in", path)
	} else if err != nil {
		return "", err
	}
	defer f.Close()
	content, err := io.ReadAll(io.LimitReader(f, maxFileBytes+1))
	if err != nil {
		return "", err
	} else if len(content) > maxFileBytes {
		return "", fmt.Errorf("%s has more than 1 MiB, the limit for a recipe's file", path)
	}
	content = textfile.Decode(content)
	if !utf8.Valid(content) || bytes.IndexByte(content, 0) >= 0 {
		return "", fmt.Errorf("%s is not UTF-8 text; save it as UTF-8", path)
	}
	return strings.NewReplacer("\r\n", "\n", "\r", "\n").Replace(string(content)), nil
}

// readMapping reads a file of YAML or JSON whose top level is a mapping.
func readMapping(path string) (*value, error) {
	content, err := readText(path)
	if err != nil {
		return nil, err
	}
	v, err := (&converter{file: path}).parse(content)
	if err != nil {
		return nil, err
	} else if v.kind != mappingValue {
		return nil, fmt.Errorf("%s: expected keys with values, such as NAME: VALUE", path)
	}
	return v, nil
}

// parseInline reads a value of the command line: a list, a mapping, a quoted string, or else text as it is.
func parseInline(text string) *value {
	if text != "" && strings.ContainsRune(`[{"'`, rune(text[0])) {
		document := text
		if text[0] == '{' { // Hydra needs no space after a colon
			document = quotedOrKey.ReplaceAllString(text, "$0 ")
		}
		if v, err := new(converter).parse(document); err == nil {
			return v
		}
	}
	if inner, ok := strings.CutPrefix(text, "("); ok && strings.HasSuffix(inner, ")") { // a tuple
		return parseInline("[" + strings.TrimSuffix(inner, ")") + "]")
	}
	return &value{text: text}
}

// quotedOrKey matches strings too, so that nothing in them is taken for a key.
var quotedOrKey = lazyregexp.New(`\B"(?:[^"\\]|\\.)*"|\B'(?:[^']|'')*'|[{,]\s*\w+:`)

// converter turns a document into values, within the limits.
type converter struct {
	file   string // "" for the command line
	values int
}

func (c *converter) parse(content string) (*value, error) {
	if strings.HasSuffix(c.file, ".json") {
		return c.parseJSON(content)
	}
	var document, second yaml.Node
	decoder := yaml.NewDecoder(strings.NewReader(content))
	if err := decoder.Decode(&document); errors.Is(err, io.EOF) {
		return nil, fmt.Errorf("%s is empty", c.file)
	} else if err != nil {
		return nil, fmt.Errorf("%s: %s", c.file, strings.TrimPrefix(err.Error(), "yaml: "))
	}
	if err := decoder.Decode(&second); !errors.Is(err, io.EOF) && (err != nil || second.Content[0].Tag != "!!null") {
		return nil, fmt.Errorf("%s has more than one YAML document; keep only the recipe", c.file)
	}
	return c.fromYAML(document.Content[0], 0)
}

func (c *converter) count(place string, depth int) error {
	if c.values++; c.values > maxValues {
		return fmt.Errorf("%s has more than %d values, counting each use of an alias", c.file, maxValues)
	} else if depth > maxDepth {
		return fmt.Errorf("%s: values are nested more than %d levels deep, or an alias contains itself", place, maxDepth)
	}
	return nil
}

func (c *converter) fromYAML(n *yaml.Node, depth int) (*value, error) {
	v := &value{text: n.Value, quoted: n.Style&^(yaml.TaggedStyle|yaml.FlowStyle) != 0}
	if c.file != "" {
		v.place = fmt.Sprintf("%s:%d", c.file, n.Line)
	}
	if err := c.count(v.place, depth); err != nil {
		return nil, err
	}
	switch {
	case n.Kind == yaml.AliasNode:
		return c.fromYAML(n.Alias, depth+1)
	case n.Style&yaml.TaggedStyle != 0 && (!strings.HasPrefix(n.Tag, "!!") || strings.Contains(n.Tag, "python")):
		return nil, fmt.Errorf("%s: the tag %.40s is not supported; write a plain value", v.place, n.Tag)
	case n.Kind == yaml.MappingNode:
		return v, c.fillMapping(v, n, depth)
	case n.Kind == yaml.SequenceNode:
		v.kind = listValue
	case n.Tag == "!!null":
		v.text = "null"
	case n.Tag == "!!int" || n.Tag == "!!float":
		v.text = strings.ReplaceAll(v.text, "_", "")
	}
	for _, child := range n.Content {
		item, err := c.fromYAML(child, depth+1)
		if err != nil {
			return nil, err
		}
		v.items = append(v.items, item)
	}
	return v, nil
}

// fillMapping keeps repeated keys, of which the last counts. Merged keys come first, so that the mapping's own win.
func (c *converter) fillMapping(v *value, n *yaml.Node, depth int) error {
	v.kind = mappingValue
	for pair := range slices.Chunk(n.Content, 2) {
		item, err := c.fromYAML(pair[1], depth+1)
		switch {
		case err != nil:
			return err
		case pair[0].Tag != "!!merge":
			v.names, v.items = append(v.names, pair[0].Value), append(v.items, item)
		case item.kind == mappingValue:
			v.names, v.items = slices.Concat(item.names, v.names), slices.Concat(item.items, v.items)
		default:
			for _, merged := range item.items {
				if merged.kind == mappingValue {
					v.names, v.items = slices.Concat(merged.names, v.names), slices.Concat(merged.items, v.items)
				}
			}
		}
	}
	return nil
}

func (c *converter) parseJSON(content string) (*value, error) {
	if err := checkJSON(content); err != nil {
		return nil, fmt.Errorf("%s:%w", c.file, err)
	}
	return c.fromJSON(gjson.Parse(content), 0)
}

func (c *converter) fromJSON(j gjson.Result, depth int) (_ *value, err error) {
	v := &value{text: j.Raw, place: c.file}
	if err := c.count(c.file, depth); err != nil {
		return nil, err
	}
	switch {
	case j.Type == gjson.String:
		v.text, v.quoted = j.Str, true
		return v, nil
	case j.IsArray():
		v.kind = listValue
	case j.IsObject():
		v.kind = mappingValue
	default:
		return v, nil
	}
	for name, child := range j.ForEach {
		item, err := c.fromJSON(child, depth+1)
		if err != nil {
			return nil, err
		}
		v.items = append(v.items, item)
		if v.kind == mappingValue {
			v.names = append(v.names, name.Str)
		}
	}
	return v, nil
}

// checkJSON returns a syntax error that starts with its line.
func checkJSON(content string) error {
	err := json.Unmarshal([]byte(content), new(json.RawMessage))
	if syntax, ok := errors.AsType[*json.SyntaxError](err); ok {
		return fmt.Errorf("%d: not valid JSON: %w", 1+strings.Count(content[:syntax.Offset], "\n"), err)
	}
	return err
}
