package inference

import (
	"testing"

	"github.com/gofsdp/gofsdp/cpu"
	"github.com/gofsdp/gofsdp/internal/base/progress"
)

func TestMain(m *testing.M) {
	progress.Muted.Store(true)
	m.Run()
}

func noError(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func modelOnCPU(t *testing.T, name string) Model {
	dev, err := cpu.New(cpu.Options{Threads: 1})
	noError(t, err)
	t.Cleanup(func() { dev.Close() })
	return Model{Name: name, Precision: "f32", Device: dev}
}
