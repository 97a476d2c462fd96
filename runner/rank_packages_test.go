package runner

import (
	"fmt"
	"testing"

	"github.com/gofsdp/gofsdp/internal/rl/pydeps"
)

func TestRewardVersionsAcrossNodesAndCheckpoints(t *testing.T) {
	node := func(version string) pydeps.Versions {
		return pydeps.Versions{Python: "3.13.1", Packages: map[string]string{"a": "1", "b": version}}
	}
	merged, mixed := mergeVersions([]pydeps.Versions{node("3"), {}, node("2"), {}})
	if got, want := fmt.Sprint(merged, mixed), "{3.13.1 map[a:1 b:2, 3]} [b: 2 and 3]"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
	changes := changedVersions(map[string]string{"a": "1", "b": "2", "gone": "1"}, node("3").Packages)
	if got, want := fmt.Sprint(changes), "[b went from 2 to 3]"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
