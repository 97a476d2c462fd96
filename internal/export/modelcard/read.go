package modelcard

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
	"github.com/gofsdp/gofsdp/internal/base/redact"
	"github.com/gofsdp/gofsdp/internal/storage/hfcache"
)

const (
	hubURL    = "https://huggingface.co/"
	idPattern = `[A-Za-z0-9][\w.-]*/[A-Za-z0-9][\w.-]*`
)

var (
	frontMatter = lazyregexp.New(`(?s)^\x{FEFF}?\s*(---[ \t]*\n(?:.*?\n)??)---[ \t]*(?:\n|$)(.*)`)
	hubID       = lazyregexp.New(`^` + idPattern + `$`)
	licenseID   = lazyregexp.New(`^[a-z0-9][a-z0-9.+-]{0,63}$`)
	licenseName = lazyregexp.New(`^\w[\w .,+()-]{0,99}$`)
	// publicURL has no login, port or query.
	publicURL = lazyregexp.New(`^https?://[A-Za-z0-9.-]+(/[\w./%+~=,#-]*)?$`)
)

// Base is the model that a run started from. The zero value stands for random weights.
type Base struct {
	pretrained bool
	id, commit string // of a Hub model
	ancestor   string // the Hub model from which gofsdp derived a local one

	licenses                 []string
	licenseName, licenseLink string
	files                    map[string][]byte
}

// ReadBase describes pretrained weights that were loaded from weightsDir, which need not
// exist any more. The license is read from dirs: the model's directory or a checkpoint, and
// then that of an adapter. The result is usable even if there is an error.
func ReadBase(weightsDir string, dirs ...string) (Base, error) {
	b := Base{pretrained: true, files: map[string][]byte{}}
	if id, commit := hfcache.ParseSnapshot(weightsDir); hubID.MatchString(id) {
		b.id, b.commit = id, commit
	}
	var errs []error
	for i, dir := range dirs {
		if dir == "" {
			continue
		}
		card, err := readCard(dir)
		errs = append(errs, err, b.addFiles(dir))
		b.addLicense(card)
		// Another author's base_model says what the base was derived from, not what it is.
		if i == 0 && card.isOwn() {
			b.ancestor = card.first("base_model", hubID)
		}
	}
	return b, errors.Join(errs...)
}

// HasLicense reports whether a card named the license.
func (b Base) HasLicense() bool { return len(b.licenses) > 0 }

func (b *Base) addFiles(dir string) error {
	entries, err := os.ReadDir(dir)
	errs := []error{err}
	for _, e := range entries {
		if name := e.Name(); hfcache.IsLicense(name) && !e.IsDir() && b.files[name] == nil {
			content, err := readFile(filepath.Join(dir, name))
			errs = append(errs, err)
			if err == nil {
				b.files[name] = content
			}
		}
	}
	return errors.Join(errs...)
}

func (b *Base) addLicense(card parsedCard) {
	b.licenseName = cmp.Or(b.licenseName, card.first("license_name", licenseName))
	for _, value := range card.fields["license"] {
		id := strings.ToLower(value)
		if !licenseID.MatchString(id) { // the Hub rejects free text here
			id = "other"
			if licenseName.MatchString(value) {
				b.licenseName = cmp.Or(b.licenseName, strings.Join(strings.FieldsFunc(strings.ToLower(value), isSeparator), "-"))
			}
		}
		if !slices.Contains(b.licenses, id) {
			b.licenses = append(b.licenses, id)
		}
	}
	for _, link := range card.fields["license_link"] {
		if name := strings.TrimPrefix(link, "./"); b.files[name] != nil || publicURL.MatchString(link) {
			b.licenseLink = cmp.Or(b.licenseLink, name)
		} else if url := hubURL + b.id + "/blob/" + b.commit + "/" + name; b.id != "" && filepath.IsLocal(name) && publicURL.MatchString(url) {
			b.licenseLink = cmp.Or(b.licenseLink, url)
		}
	}
}

func isSeparator(r rune) bool { return strings.ContainsRune(" ,+()_", r) }

// parsedCard is a README.md.
type parsedCard struct {
	fields map[string][]string // the metadata whose values are strings or lists of them
	body   string
}

// readCard returns an empty card if dir has none, or one without metadata.
func readCard(dir string) (card parsedCard, _ error) {
	path := filepath.Join(dir, hfcache.CardFile)
	content, err := readFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return card, nil
	}
	parts := frontMatter.FindStringSubmatch(strings.NewReplacer("\r\n", "\n", "\r", "\n").Replace(string(content)))
	if parts == nil {
		return card, err
	}
	var document yaml.Node // not a map: the Hub accepts repeated keys
	if err := yaml.Unmarshal([]byte(parts[1]), &document); err != nil {
		return card, fmt.Errorf("%s: %w", path, err)
	}
	card = parsedCard{fields: map[string][]string{}, body: parts[2]}
	if len(document.Content) == 0 || document.Content[0].Kind != yaml.MappingNode {
		return card, nil
	}
	for pair := range slices.Chunk(document.Content[0].Content, 2) {
		values := []string{""}
		if pair[1].Decode(&values[0]) != nil && pair[1].Decode(&values) != nil {
			continue
		}
		for i, v := range values {
			values[i] = strings.TrimSpace(v)
		}
		card.fields[pair[0].Value] = slices.DeleteFunc(values, func(v string) bool { return v == "" || redact.Text(v) != v })
	}
	return card, nil
}

// readFile follows links, which the Hub's cache has, but does not block on a pipe.
func readFile(path string) ([]byte, error) {
	if info, err := os.Stat(path); err == nil && !info.Mode().IsRegular() {
		return nil, fmt.Errorf("%s: not a regular file", path)
	}
	return os.ReadFile(path)
}

func (c parsedCard) isOwn() bool { return slices.Contains(c.fields["tags"], ownTag) }

// first returns the first value of a field that matches pattern, or "".
func (c parsedCard) first(field string, pattern lazyregexp.Regexp) string {
	if i := slices.IndexFunc(c.fields[field], pattern.MatchString); i >= 0 {
		return c.fields[field][i]
	}
	return ""
}

// ReadTraining returns the training that the card in dir describes. ok is false unless
// gofsdp wrote that card: those of other programs may hold local paths.
func ReadTraining(dir string) (t Training, ok bool) {
	card, _ := readCard(dir) // ReadBase reports the error
	if !card.isOwn() {
		return t, false
	}
	t.objective = card.first("tags", objective)
	t.datasets = slices.DeleteFunc(card.fields["datasets"], func(id string) bool { return !hubID.MatchString(id) })
	t.plainText = strings.Contains(card.body, usageHeading) && !strings.Contains(card.body, servingHeading)
	body := strings.Replace(card.body, usageHeading, "", 1) // the first section, which depends on the kind of the export
	if i := strings.Index(body, "\n## "); i >= 0 {
		t.sections = earlierAdapterFlags.ReplaceAllString(body[i:], "")
	}
	return t, true
}
