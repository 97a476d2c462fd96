package testtier

import (
	"os"
	"strconv"
	"strings"
	"testing"
)

// SeedVariable names the environment variable that sets the seed of random tests.
const SeedVariable = "GOFSDP_SEED"

// Seed returns the seed of a random test: that of SeedVariable, which make derives from the commit under FULL=1,
// and otherwise 1. A commit so always gets the same result. A failing test logs the command that replays it.
func Seed(t testing.TB) uint64 {
	t.Helper()
	seed := uint64(1)
	if s := os.Getenv(SeedVariable); s != "" {
		var err error
		if seed, err = strconv.ParseUint(s, 10, 64); err != nil {
			t.Fatalf("%s: %v", SeedVariable, err)
		}
	}
	t.Cleanup(func() {
		if t.Failed() {
			test, _, _ := strings.Cut(t.Name(), "/")
			t.Logf("to replay, add the same flags to: %s=%d go test -count=1 -run '^%s$'", SeedVariable, seed, test)
		}
	})
	return seed
}
