//go:build cgo && (amd64 || arm64)

package native

// #cgo CFLAGS: -std=gnu23
// #cgo LDFLAGS: -lm -lpthread
import "C"

import "embed"

// Headers makes the compiled package depend on the headers' text. Go's build cache does not see includes from
// another directory, so package cpu would otherwise keep a stale definition that no C file here uses.
// The linker drops the variable.
//
//go:embed *.h
var Headers embed.FS
