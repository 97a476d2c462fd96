package hf

import (
	"encoding/json"
	"path/filepath"

	"github.com/gofsdp/gofsdp/internal/base/textfile"
	"github.com/gofsdp/gofsdp/internal/storage/hfcache"
)

// mergedKey marks the config.json of a merged export. Readers ignore keys with an underscore.
const mergedKey = "_gofsdp_merged_adapter"

// IsMerged reports whether the model in dir was written with Export.Merged.
func IsMerged(dir string) bool {
	var config jsonObject
	content, err := textfile.Read(filepath.Join(dir, hfcache.ConfigFile))
	return err == nil && json.Unmarshal(content, &config) == nil && string(config[mergedKey]) == "true"
}
