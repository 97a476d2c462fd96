package hub

import "strings"

// IsDatasetURI reports whether path names data on the Hub rather than a local file.
func IsDatasetURI(path string) bool { return strings.HasPrefix(path, "hf://") }
