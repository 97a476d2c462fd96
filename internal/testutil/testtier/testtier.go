// Package testtier marks tests that are too slow for `make test`, which runs `go test -short`.
// `make test-long`, CI and a plain `go test` run them. It also seeds random tests.
// Only tests import this package.
package testtier

import "testing"

// Long skips the test under -short. Use it for a test that takes more than about two CPU-seconds.
// A table-driven test should instead keep a few of its cases when testing.Short reports true.
func Long(t testing.TB) {
	t.Helper()
	if testing.Short() {
		t.Skip("long test: run make test-long")
	}
}
