// Package testbinary speeds up tests that start their own executable hundreds of times.
package testbinary

import (
	"encoding/json"
	"fmt"
	"os"
	"sync"

	"github.com/gofsdp/gofsdp/internal/record/provenance"
)

// CacheDigest makes provenance.ThisBinary keep its result in a file beside the executable. Call it in TestMain.
func CacheDigest() {
	hash := provenance.ThisBinary
	provenance.ThisBinary = sync.OnceValue(func() (b provenance.Binary) {
		path, _ := os.Executable()
		info, err := os.Stat(path)
		if err != nil {
			return hash()
		}
		cache := fmt.Sprintf("%s.%d-%d.digest", path, info.Size(), info.ModTime().UnixNano())
		if text, _ := os.ReadFile(cache); json.Unmarshal(text, &b) == nil { // a partial file is invalid JSON
			return b
		}
		b = hash()
		if text, err := json.Marshal(b); err == nil {
			os.WriteFile(cache, text, 0o644) // if this fails, the next process hashes again
		}
		return b
	})
}
