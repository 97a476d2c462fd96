package submit

import (
	"encoding/json"
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/testutil/hubmodel"
	"github.com/gofsdp/gofsdp/ray"
)

const (
	testWheel     = "dist/only_on_the_cluster-1.0-py3-none-any.whl"
	testWheelLine = "${RAY_RUNTIME_ENV_CREATE_WORKING_DIR}/" + testWheel
)

func writeWheel(t *testing.T, file, source string) {
	if err := hubmodel.WriteWheel(file, source); err != nil {
		t.Fatal(err)
	}
}

func TestJobInstallsAndUploadsPackages(t *testing.T) {
	enterRewardProject(t)
	writeWheel(t, "w/"+testWheel, "")
	var warnings strings.Builder
	r := request(t, "train.objective=grpo train.grpo.rewards=r.py:f train.grpo.reward_packages=a==1,"+testWheel)
	selectInputs(&r)
	r.Warn = &warnings
	spec, files, err := r.prepare()
	if err != nil {
		t.Fatal(err)
	}
	env, _ := json.Marshal(spec.RuntimeEnv)
	if !strings.Contains(string(env), `"pip":["a==1","`+testWheelLine+`"]`) || !files.Contains(testWheel) || warnings.Len() > 0 {
		t.Errorf("got the environment %s and the warnings %q; the wheel is uploaded: %t", env, &warnings, files.Contains(testWheel))
	}
}

func TestAgentsGetPackages(t *testing.T) {
	t.Chdir(t.TempDir())
	forAgents := func(given string) string {
		var env ray.RuntimeEnv
		if err := json.Unmarshal([]byte(given), &env); err != nil {
			t.Fatal(err)
		}
		env, err := withPackages(env, []string{"a", testWheel})
		if err != nil {
			return err.Error()
		}
		text, _ := json.Marshal(env)
		return string(text)
	}
	if got := forAgents(`{}`); !strings.Contains(got, "put the wheel in the job's working directory") {
		t.Errorf("without the wheel, got %s", got)
	}
	writeWheel(t, testWheel, "")
	digest := regexp.MustCompile(` # sha256 [0-9a-f]{64}`)
	for given, want := range map[string]string{
		`{"working_dir": "w"}`: `{"pip":{"packages":["a","` + testWheelLine + ` DIGEST"]},"working_dir":"w"}`,
		`{"pip": {"packages": ["` + testWheelLine + `", "b"], "pip_check": true}, "py_modules": ["m"]}`: `{"pip":{"packages":["` + testWheelLine + ` DIGEST","b","a"],"pip_check":true},"py_modules":["m"]}`,
		`{"conda": "base"}`: "has conda; list the packages there",
	} {
		if got := digest.ReplaceAllString(forAgents(given), " DIGEST"); !strings.Contains(got, want) {
			t.Errorf("%s: got %s, want %s", given, got, want)
		}
	}
	before := forAgents(`{}`)
	writeWheel(t, testWheel, "rebuilt = True")
	if forAgents(`{}`) == before {
		t.Errorf("Ray would reuse the installation of the earlier wheel: %s", before)
	}
}

func TestFailedInstallationIsAUsageError(t *testing.T) {
	err := Job{ID: "j"}.Result(ray.Job{Status: ray.Failed, Message: "runtime_env setup failed: \n File \"/ray/runtime_env/pip.py\"\n ERROR: No matching distribution\n note: x"})
	if got, want := fmt.Sprint(exit.Code(t.Context(), err), " ", err), "2 installing the job's packages failed: ERROR: No matching distribution"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
