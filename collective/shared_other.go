//go:build !linux

package collective

import (
	"errors"
	"os"
)

var errNotLinux = errors.New("collective: the shared-memory transport requires Linux; use TCP")

// Shared is a placeholder: the shared-memory transport needs Linux.
type Shared struct{ directComm }

// NewControl fails, because the shared-memory transport needs Linux.
func NewControl(int) (*os.File, error) { return nil, errNotLinux }

// NewShared fails, because the shared-memory transport needs Linux.
func NewShared(s SharedSettings) (*Shared, error) { return nil, errors.Join(s.check(), errNotLinux) }

// Close does nothing.
func (s *Shared) Close() error { return nil }
