package rayjob

import (
	"os"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/data/videofile"
	"github.com/gofsdp/gofsdp/internal/testutil/hubmodel"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

func TestVideoJobNeedsNoLocalDecoder(t *testing.T) {
	testtier.Long(t)
	enterAdapterProject(t)
	t.Setenv("PATH", "")
	check(t, hubmodel.AddImageSupport("base"))
	check(t, os.WriteFile("a.mp4", []byte("\x00\x00\x00\x08ftyp"), 0o666))
	const row = `{"messages": [{"role": "user", "content": "<video>"}, {"role": "assistant", "content": "A"}], "videos": ["a.mp4"]}` + "\n"
	check(t, os.WriteFile("rows.jsonl", []byte(strings.Repeat(row, 4)), 0o666))
	for _, settings := range []string{"", "train.inference=loss train.weights=load run.checkpoint.every=off"} {
		r := localRequest(t, "model=./base "+settings)
		m, err := render(t.Context(), r)
		check(t, err)
		if pip := m.workload.Pip; len(pip) != 1 || pip[0] != videofile.Requirement {
			t.Errorf("%q: the pods install %q", settings, pip)
		}
		var out strings.Builder
		check(t, new(session).checkLocal(t.Context(), r, m, &out))
		if r.Config.Train.Infers() { // only its estimate reads the rows
			_, err = r.estimate(t.Context(), nil)
			check(t, r.explainEstimate(t.Context(), err, &out))
		}
		if want := "-m pip install " + videofile.Requirement; !strings.Contains(out.String(), want) {
			t.Errorf("%q: got %q, want %q", settings, &out, want)
		}
	}
}
