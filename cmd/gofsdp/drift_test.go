package main

import (
	"encoding/json"
	"path/filepath"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"github.com/rogpeppe/go-internal/testscript"

	"github.com/gofsdp/gofsdp/record"
)

// sameDrift implements "same-drift RUN", which compares the JSON of the last eval --drift with the run's record.
func sameDrift(ts *testscript.TestScript, neg bool, args []string) {
	usage(ts, neg, args, 1, "same-drift RUN")
	var got record.Drift
	var run struct{ Drift record.Drift }
	ts.Check(json.Unmarshal([]byte(ts.ReadFile("stdout")), &got))
	ts.Check(json.Unmarshal([]byte(ts.ReadFile(filepath.Join(args[0], "run.json"))), &run))
	if diff := cmp.Diff(run.Drift, got, cmpopts.EquateApprox(0, 1e-3), cmpopts.IgnoreFields(got, "Warning")); diff != "" {
		ts.Fatalf("the drift differs (-run +eval):\n%s", diff)
	}
}
