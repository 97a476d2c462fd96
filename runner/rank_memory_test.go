package runner

import (
	"slices"
	"strings"
	"testing"
)

func TestRayMemoryWarning(t *testing.T) {
	const job, monitorOff = "RAY_JOB_CONFIG_JSON_ENV_VAR", "RAY_memory_monitor_refresh_ms"
	for _, c := range []struct {
		set  []string
		need int64 // GiB, of 28
		want string
	}{
		{[]string{job}, 26, "need up to 27 GiB of RAM, and Ray kills jobs at 26.6 GiB"},
		{[]string{job}, 25, ""},
		{[]string{job, monitorOff}, 26, ""},
		{nil, 26, ""},
	} {
		getenv := func(name string) string {
			if slices.Contains(c.set, name) {
				return "0"
			}
			return ""
		}
		if got := rayMemoryWarning(getenv, c.need<<30, 28<<30); !strings.Contains(got, c.want) || (got == "") != (c.want == "") {
			t.Errorf("%+v: got %q", c, got)
		}
	}
}
