package main

import (
	"encoding/json"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"github.com/rogpeppe/go-internal/testscript"

	"github.com/gofsdp/gofsdp/internal/record"
)

// sameDrift implements "same-drift RUN", which compares the JSON of the last eval --drift with the run's record.
func sameDrift(ts *testscript.TestScript, neg bool, args []string) {
	checkUsage(ts, neg, args, 1, "same-drift RUN")
	var got record.Drift
	var run struct{ Drift record.Drift }
	ts.Check(json.Unmarshal([]byte(ts.ReadFile("stdout")), &got))
	ts.Check(json.Unmarshal([]byte(ts.ReadFile(filepath.Join(args[0], "run.json"))), &run))
	isWarning := func(p cmp.Path) bool { return p.Last().String() == ".Warning" }
	remedies := func(warning string) []string { return strings.Split(warning, "\n")[1:] }
	if diff := cmp.Diff(run.Drift, got, cmpopts.EquateApprox(0, 1e-3), cmp.FilterPath(isWarning, cmp.Transformer("remedies", remedies))); diff != "" {
		ts.Fatalf("the drift differs (-run +eval):\n%s", diff)
	}
}

// sameMemory implements "same-memory FILE", which compares the buffers of the last plan with a run's output in FILE.
func sameMemory(ts *testscript.TestScript, neg bool, args []string) {
	checkUsage(ts, neg, args, 1, "same-memory FILE")
	planned := regexp.MustCompile(`(\S+ \S+) +total buffers`).FindStringSubmatch(ts.ReadFile("stdout"))
	if planned == nil || !strings.Contains(ts.ReadFile(args[0]), ", "+planned[1]+" of memory") {
		ts.Fatalf("the run does not have the plan's %q", planned)
	}
}
