package fetch

import (
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/checkpoint/hf"
	"github.com/gofsdp/gofsdp/internal/storage/hfcache"
	"github.com/gofsdp/gofsdp/internal/storage/hub"
	"github.com/gofsdp/gofsdp/model"
)

// verlAdapterDir is where verl's merger puts the tuning, beside the unchanged base.
const verlAdapterDir = "lora_adapter"

// CheckUnused rejects a model whose directory has an adapter that would not be applied, and notes what
// else no command uses. name is the model's local name.
func CheckUnused(name string, o hub.Options) error {
	src, err := model.Resolve(hfcache.AtRevision(name, o.Revision))
	if err != nil || src.Dir == "" {
		return nil // the caller resolves it too, and reports the error
	}
	if o.Log == nil || o.NoFileNotes {
		o.Log = func(string, ...any) {}
	}
	file := filepath.Join(src.Dir, hfcache.ConfigFile)
	content, _ := os.ReadFile(file) // Resolve has read it
	var fields []string
	for _, keys := range model.UnusedFields(content) {
		fields = append(fields, strings.Join(keys, "."))
	}
	if len(fields) > 0 {
		o.Log("note: %s: ignored, as in transformers, and kept in exports for other programs: %s", file, strings.Join(fields, ", "))
	}
	if o.IgnoreAdapter {
		return nil
	}
	if src.HasWeights && hfcache.In(src.Dir)(hfcache.AdapterWeightsFile) { // a download from S3 lacks its configuration
		return exit.User(fmt.Errorf("model: %s holds both a model and an adapter; %s", name, hfcache.SeparateHint))
	}
	configs, _ := fs.Glob(os.DirFS(src.Dir), "*/"+hfcache.AdapterConfigFile)
	var folders []string
	for _, config := range configs {
		if hfcache.IsNestedAdapterConfig(config) {
			folders = append(folders, path.Dir(config))
		}
	}
	if len(folders) == 0 || hf.IsMerged(src.Dir) {
		return nil
	}
	use := filepath.Join(src.Dir, folders[0])
	if !hfcache.In(use)(hfcache.AdapterWeightsFile) { // a download has only its configuration
		use = "a copy of that folder"
	}
	if folders[0] == verlAdapterDir {
		return exit.User(fmt.Errorf("model: %s is the base without its tuning, which verl saves in %s/:\n  - name %s as the model\n  - or, to use the base, remove that folder from a copy", name, verlAdapterDir, use))
	}
	o.Log("warning: %s has an adapter in %s/, which is not applied; unless it is already merged into these weights, name %s as the model", name, strings.Join(folders, "/ and "), use)
	return nil
}
