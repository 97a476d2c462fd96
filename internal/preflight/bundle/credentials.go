package bundle

import (
	"cmp"
	"fmt"
	"maps"
	"path"
	"slices"

	"github.com/gofsdp/gofsdp/internal/base/redact"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/base/textfile"
)

// maxKeyFile bounds the files that are searched for credentials. Corpora are larger, and often quote revoked keys.
const maxKeyFile = 64 << 10

// maxNotebook replaces that bound for notebooks, which are code, but hold their plots too.
const maxNotebook = 8 << 20

// CheckCredentials rejects the user's files that hold a private key or a known credential, unless Options.Include names them.
func (b *Bundle) CheckCredentials() error {
	var found []string
	var kind string
	for _, name := range slices.Sorted(maps.Keys(b.Sizes())) {
		f := b.files[name]
		limit := int64(maxKeyFile)
		if path.Ext(name) == ".ipynb" {
			limit = maxNotebook
		}
		if f.size > limit || slices.Contains(b.named, name) {
			continue
		}
		content, err := textfile.Read(f.path)
		if err != nil {
			return err
		}
		if k := redact.FindKey(string(content)); k != "" {
			found = append(found, name)
			kind = cmp.Or(kind, k)
		}
	}
	if found == nil {
		return nil
	}
	var exclude, include []string
	for _, name := range found {
		exclude = append(exclude, "--exclude", "./"+name)
		include = append(include, "--include", name)
	}
	problem := text.Safef("%s holds %s", found[0], kind)
	if len(found) > 1 {
		problem += fmt.Sprintf(", and so may %s", text.Count(len(found)-1, "other file"))
	}
	return fmt.Errorf("%s, which every user of the cluster could read%s", problem, text.Remedies(
		"remove it from the file", "leave out the file with "+text.ShellJoin(exclude...), "if it is no secret, pass "+text.ShellJoin(include...)))
}
