package results

import (
	"testing"

	"github.com/gofsdp/gofsdp/internal/base/progress"
)

func TestMain(m *testing.M) {
	progress.Muted.Store(true)
	m.Run()
}
