// Package testjson reads the JSON files that gofsdp writes only for other programs.
package testjson

import (
	"encoding/json"
	"os"
)

// Read decodes a file. The result is never nil.
func Read[T any](path string) (*T, error) {
	v := new(T)
	content, err := os.ReadFile(path)
	if err != nil {
		return v, err
	}
	return v, json.Unmarshal(content, v)
}
