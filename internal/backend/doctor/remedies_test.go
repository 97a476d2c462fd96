package doctor

import (
	"slices"
	"strings"
	"testing"
)

func TestLimitRemediesMatchContainer(t *testing.T) {
	const (
		docker     = "use docker run --ulimit memlock=-1"
		kubernetes = "set LimitMEMLOCK=infinity for the Kubernetes container runtime"
	)
	m := unpack(t, "testdata/bare_container.txtar").report(t).Machine
	for markers, want := range map[string]string{
		"":                  "use ulimit -l unlimited, " + docker + ", or " + kubernetes,
		"podman":            docker,
		"docker kubernetes": kubernetes,
	} {
		m.Container = strings.Fields(markers)
		checks := m.Check(Needs{}).Checks
		i := slices.IndexFunc(checks, func(c Check) bool { return c.Name == "locked memory" })
		if got := checks[i].Remedy; got != "EFA needs locked memory; "+want {
			t.Errorf("in %q: got %q, want %q", markers, got, want)
		}
	}
}

func TestProblemTextListsInstallAdvice(t *testing.T) {
	for problem, want := range map[string]string{
		"cuda: no library: not in a, b; install it (x, y), or set V": "not in a, b:\n  - install it (x, y)\n  - or set V",
		"nccl: too old; 2.27 is needed: install it, or set V":        "too old; 2.27 is needed:\n  - install it\n  - or set V",
		"cuda: not found; install it":                                "not found; install it",
	} {
		if got := problemText(problem); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
