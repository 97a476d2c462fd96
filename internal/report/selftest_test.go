package report

import (
	"slices"
	"testing"

	"github.com/gofsdp/gofsdp/internal/record"
)

func TestSelfTestClaim(t *testing.T) {
	isSelfTest := func(c Claim) bool { return c.ID == "self_test" }
	if slices.ContainsFunc(reportWith(t).Claims, isSelfTest) {
		t.Error("a record without a self-test has the claim")
	}
	for _, tc := range []struct {
		test      record.SelfTest
		simulated bool
		want      Status
		evidence  string
	}{
		{record.SelfTest{Result: "passed", Operations: 20, Collectives: 1}, false, shown, "20 operations and 1 collective."},
		{record.SelfTest{Result: "passed", Untested: []string{"Fill Dst:f64"}}, false, shown, "no case for: Fill Dst:f64."},
		{record.SelfTest{Result: "passed"}, true, notTested, "simulated"},
		{record.SelfTest{Result: "off"}, false, notTested, "turned off"},
		{record.SelfTest{Result: "failed", Mismatches: []string{"SwiGLU is wrong"}}, true, notShown, "SwiGLU is wrong."},
	} {
		claims := reportWith(t, func(f *fixture) {
			f.SelfTest = &tc.test
			if tc.simulated {
				simulate(f)
			}
		}).Claims
		got := claims[slices.IndexFunc(claims, isSelfTest)]
		if got.Status != tc.want || got.Next == "" {
			t.Errorf("got %+v, want %q and a next step", got, tc.want)
		}
		wantText(t, got.Evidence, tc.evidence)
	}
}
