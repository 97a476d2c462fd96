//go:build !linux

package runner

import (
	"io"
	"os"
)

func withWriteback(f *os.File) io.Writer { return f }
