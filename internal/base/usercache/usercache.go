// Package usercache locates gofsdp's default cache directory, and keeps it private. It holds tokens,
// sample rows and downloads of files that other users may have no right to read.
package usercache

import (
	"fmt"
	"os"
	"path/filepath"
)

// Path returns the name of the directory, for messages. Use [Dir] to read or write in it.
func Path() (string, error) {
	user, err := os.UserCacheDir()
	if err != nil {
		return "", err
	}
	return filepath.Join(user, "gofsdp"), nil
}

// Dir returns the directory. It creates it if it is missing, and removes the access of other users.
func Dir() (string, error) {
	dir, err := Path()
	if err != nil {
		return "", err
	}
	if err := os.MkdirAll(filepath.Dir(dir), 0o777); err != nil {
		return "", err
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return "", err
	}
	info, err := os.Stat(dir)
	if err != nil {
		return "", err
	}
	const others = 0o077
	if info.Mode()&others != 0 {
		if err := os.Chmod(dir, info.Mode()&^others); err != nil {
			return "", fmt.Errorf("other users have access to the cache: %w", err)
		}
	}
	return dir, nil
}
