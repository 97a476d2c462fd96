package data

import (
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/text"
)

// maxOwnFiles bounds the names that a run records for one dataset.
const maxOwnFiles = 1000

// OwnFiles returns the files that the directories and globs of each training dataset held, for Settings.OwnFiles.
func (d *Data) OwnFiles() map[string][]string { return d.found().OwnFiles }

// keepOwnFiles removes the files that a dataset has gained since Settings.OwnFiles, and records the others.
// If one of the earlier files is gone, it may have moved, so all are kept. The caller compares the contents.
func (c *corpus) keepOwnFiles(files []file) (kept []file) {
	key := c.ownKey + strings.Join(c.settings.Path, ",")
	own := c.settings.OwnFiles[key]
	var added []string
	for _, f := range files {
		if slices.Contains(own, f.name) {
			kept = append(kept, f)
		} else {
			added = append(added, f.name)
		}
	}
	if len(own) == 0 || len(kept) != len(own) {
		kept = files
	} else if len(added) > 0 {
		c.log("data: the run keeps its own files, and ignores %s, such as %s; to read all files, start a new run",
			text.Count(len(added), "new file"), added[0])
	}
	if len(kept) <= maxOwnFiles && slices.ContainsFunc(kept, func(f file) bool { return f.origin != origin{} }) {
		for _, f := range kept {
			c.ownFiles[key] = append(c.ownFiles[key], f.name)
		}
	}
	return kept
}
