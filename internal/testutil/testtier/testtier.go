// Package testtier marks tests that are too slow for `make test`, which runs `go test -short`.
// `make test-long`, CI and a plain `go test` run them. It also seeds random tests.
// Only tests import this package.
package testtier

import (
	"os"
	"testing"
)

// Long skips the test under -short. Use it for a test that takes more than about two CPU-seconds.
// A table-driven test should instead keep a few of its cases when testing.Short reports true.
func Long(t testing.TB) {
	t.Helper()
	if testing.Short() {
		t.Skip("long test: run make test-long")
	}
}

// Medium is Long, except that the test still runs under -short if GOFSDP_MEDIUM is set. `make test-race`
// and `make test-arm64` set it: they are too slow for long tests, but cover more than `make test`.
func Medium(t testing.TB) {
	t.Helper()
	if os.Getenv("GOFSDP_MEDIUM") == "" {
		Long(t)
	}
}
