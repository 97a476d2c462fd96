package runner

import (
	"fmt"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/redact"
	"github.com/gofsdp/gofsdp/internal/export/serving"
)

// recordRedactions lists the values that lose text in the run's files, and warns once of each setting that shapes the prompts.
func (c *coordinator) recordRedactions() {
	keys := append(redactedKeys("", c.spec.Config.Tree()), serving.RedactedFields(c.rec.Data.Serving)...)
	slices.Sort(keys)
	for _, key := range keys {
		isSetting := strings.HasPrefix(key, "data.") && !strings.HasPrefix(key, serving.FieldPrefix) || strings.HasPrefix(key, "train.task.")
		if isSetting && redact.IsPromptKey(key) && !slices.Contains(c.rec.Redacted, key) && !c.spec.Config.Train.Infers() {
			c.warnf("%s has text that looks like a credential; training sees it, but the run's files have %s in its place, "+
				"so give eval the whole value with --set, and restore it in the serving files", key, redact.Mark)
		}
	}
	c.rec.Redacted = append([]string{}, slices.Compact(keys)...) // nil would mean an earlier release
}

// redactedKeys returns the keys at or below key whose values have a credential. value is from config.Config.Tree.
func redactedKeys(key string, value any) (keys []string) {
	switch v := value.(type) {
	case map[string]any:
		for name, member := range v {
			keys = append(keys, redactedKeys(strings.TrimPrefix(key+"."+name, "."), member)...)
		}
	case []any:
		for i, entry := range v {
			keys = append(keys, redactedKeys(fmt.Sprint(key, ".", i), entry)...)
		}
	case []string:
		for _, item := range v {
			keys = append(keys, redactedKeys(key, item)...)
		}
	case string:
		if redact.Field(key, v) != v {
			keys = append(keys, key)
		}
	}
	return keys
}
