package hfcache

import (
	"strings"
	"testing"
)

func TestLocateFollowsHuggingFaceHubVariables(t *testing.T) {
	t.Setenv("HOME", "/home/me")
	t.Setenv("SCRATCH", "/scratch")
	for assignments, want := range map[string]string{
		"":                                      "/home/me/.cache/huggingface/hub",
		"XDG_CACHE_HOME=/x":                     "/x/huggingface/hub",
		"XDG_CACHE_HOME=/x HF_HOME=$SCRATCH/hf": "/scratch/hf/hub",
		"HF_HOME=/h HUGGINGFACE_HUB_CACHE=~":    "/home/me",
		"HUGGINGFACE_HUB_CACHE=/o HF_HUB_CACHE=/n": "/n",
		"HF_HUB_CACHE=${SCRATCH}/$NOT_SET":         "/scratch/$NOT_SET",
	} {
		for _, name := range CacheVariables {
			t.Setenv(name, "")
		}
		for assignment := range strings.FieldsSeq(assignments) {
			name, value, _ := strings.Cut(assignment, "=")
			t.Setenv(name, value)
		}
		if repo, err := Locate("a/b"); err != nil || repo.Dir != want+"/models--a--b" {
			t.Errorf("%s: got %s, %v; want the cache %s", assignments, repo.Dir, err, want)
		}
	}
}
