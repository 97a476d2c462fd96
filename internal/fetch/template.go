package fetch

import (
	"context"
	"fmt"
	"os"
	"path"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/storage/hfcache"
	"github.com/gofsdp/gofsdp/internal/storage/hub"
	"github.com/gofsdp/gofsdp/internal/storage/store"
)

// templateExtensions tell a misspelled file, such as templates/chat.jinja, from a Hub name.
var templateExtensions = []string{".jinja", ".jinja2", ".j2", ".json", ".txt", ".tmpl", ".tpl"}

// IsHubTemplate reports whether name, a value of data.chat_template, is a model on the Hub.
func IsHubTemplate(name string) bool {
	return hfcache.IsHubName(name) && !slices.Contains(templateExtensions, strings.ToLower(path.Ext(name)))
}

// ChatTemplate returns the local file or directory for name, a value of data.chat_template.
// Of a model on the Hub or S3 it downloads only the files that hold the template.
func ChatTemplate(ctx context.Context, name, cacheDir string, log func(string, ...any)) (local string, err error) {
	switch {
	case name == "":
		return "", nil
	case store.IsURI(name):
		var objects []store.Object
		if objects, err = templateObjects(ctx, name); err == nil {
			local, err = download(ctx, cacheDir, objects, log)
			local = localPath(local, name)
		}
	case IsHubTemplate(name):
		local, err = hub.FetchTemplate(ctx, name, log)
	case strings.Contains(name, "{{"), strings.Contains(name, "{%"):
		err = fmt.Errorf("%.30q... is the text of a template; save it in a file and give the file's path", name)
	default:
		if _, err = os.Stat(name); err != nil {
			err = fmt.Errorf("%w; name a Jinja file, a model directory or a Hub model (OWNER/NAME)", err)
		}
		local = name
	}
	if err != nil {
		return "", exit.User(fmt.Errorf("data.chat_template: %w", err))
	}
	return local, nil
}

// templateObjects returns a template file, or the template files of a model's prefix.
func templateObjects(ctx context.Context, uri string) ([]store.Object, error) {
	if o, err := headObject(ctx, store.Join(uri)); err == nil {
		return []store.Object{o}, nil
	}
	objects, err := listPrefix(ctx, uri)
	objects = slices.DeleteFunc(objects, func(o store.Object) bool { return !slices.Contains(hub.TemplateFiles, o.Name) })
	if err == nil && len(objects) == 0 {
		err = fmt.Errorf("%s is neither an object nor a prefix with chat_template.jinja or tokenizer_config.json; name a Jinja file or a model", uri)
	}
	return objects, err
}
