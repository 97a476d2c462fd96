package reward

import (
	"encoding/json"
	"maps"
	"os/exec"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/eval/score"
	"github.com/gofsdp/gofsdp/internal/rl/pydeps"
	"github.com/gofsdp/gofsdp/internal/rl/pyworker"
)

func TestRequestsHaveTheFieldsOfTheirTypedDicts(t *testing.T) {
	if _, err := exec.LookPath("python3"); err != nil {
		t.Skip("needs python3")
	}
	const script = `import json; from gofsdp_worker import messages
print(json.dumps({n.lower(): sorted(c.__annotations__) for n, c in vars(messages).items() if hasattr(c, "__total__")}))`
	list := exec.Command("python3", "-B", "-c", "import sys; sys.path.insert(0, '../pyworker'); "+script)
	output, err := list.Output()
	check(t, err)
	var keys map[string][]string
	check(t, json.Unmarshal(output, &keys))
	for _, value := range []any{
		loadRequest{},
		loadRewardRequest{},
		loadAdvantagesRequest{},
		loadToolRequest{},
		loadEnvironmentRequest{},
		loadEpisodeRequest{},
		batchRequest{},
		scoreRequest{},
		advantagesRequest{},
		getRewardRequest{},
		resetRequest{},
		callRequest{},
		playRequest{},
		pyworker.ReleaseRequest{},
		pydeps.InspectRequest{},
		Run{},
		Completion{},
		Start{},
		Player{},
		Activity{},
		score.ToolCall{},
	} {
		name := strings.ToLower(reflect.TypeOf(value).Name())
		encoded, err := json.Marshal(value)
		check(t, err)
		var fields map[string]any
		check(t, json.Unmarshal(encoded, &fields))
		if got := slices.Sorted(maps.Keys(fields)); !slices.Equal(got, keys[name]) {
			t.Errorf("%s has the fields %q in Go, and %q in Python", name, got, keys[name])
		}
		delete(keys, name)
	}
	if len(keys) > 0 {
		t.Errorf("no struct was compared with %v", keys)
	}
}
