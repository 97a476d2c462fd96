package submit

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/data/videofile"
	"github.com/gofsdp/gofsdp/ray"
)

const clipNames = "0.png 1.png a.mp4 b.clip c.gif unused.mp4"

func writeVideoRows(t *testing.T) {
	for name, c := range map[string]struct{ question, fields string }{
		"files":  {"<video>", `"videos": ["clips/a.mp4"]`},
		"ids":    {"<video>", `"videos": ["clips/a"]`},
		"odd":    {"<video>", `"videos": ["clips/b.clip"]`},
		"gif":    {"<video>", `"videos": ["clips/c.gif"]`},
		"folder": {"<video>", `"videos": ["clips"]`},
		"plain":  {"Q", `"clip": "clips/a.mp4"`},
		"lists":  {"<video>", `"videos": [["clips/0.png", "clips/1.png"]]`},
		"stills": {"<image>", `"image": "clips/0.png", "source": "clips/a.mp4"`},
	} {
		const row = `{"messages": [{"role": "user", "content": %q}, {"role": "assistant", "content": "A"}], %s}`
		writeFile(t, "w/"+name+".jsonl", fmt.Appendf(nil, row, c.question, c.fields))
	}
	writeFile(t, "w/parts.jsonl", []byte(`{"messages": [{"role": "user", "content": [{"type": "video", "video": "clips/b.clip"}]},`+
		` {"role": "assistant", "content": "A"}]}`))
	for name := range strings.FieldsSeq(clipNames) {
		writeFile(t, "w/clips/"+name, nil)
	}
}

func TestJobWithVideoFilesInstallsDecoder(t *testing.T) {
	enterRewardProject(t)
	writeVideoRows(t)
	const av, grpo = videofile.Requirement, " train.objective=grpo train.grpo.rewards=r.py:f train.grpo.reward_packages="
	for words, want := range map[string]struct{ pip, uploads string }{
		"data.path=files.jsonl":                                  {av, "a.mp4"},
		"data.path=ids.jsonl":                                    {av, "a.mp4"},
		"data.path=odd.jsonl":                                    {av, "b.clip"},
		"data.path=gif.jsonl":                                    {av, "c.gif"},
		"data.path=parts.jsonl":                                  {av, "b.clip"},
		"data.path=folder.jsonl":                                 {"", "0.png 1.png"},
		"data.path=folder.jsonl data.images.root=.":              {"", "0.png 1.png"},
		"data.path=ids.jsonl data.images.root=s3://bucket/a":     {av, ""},
		"data.path=/fsx/parts.jsonl data.videos.files=true":      {av, ""},
		"data.path=s3://bucket/a.jsonl data.videos.column=none":  {},
		"data.path=plain.jsonl":                                  {},
		"data.path=plain.jsonl data.videos.column=clip":          {av, "a.mp4"},
		"data.path=plain.jsonl train.task.path=files.jsonl":      {av, "a.mp4"},
		"data.path=lists.jsonl data.videos.column=videos":        {"", "0.png 1.png"},
		"data.path=stills.jsonl":                                 {"", "0.png"},
		"data.path=files.jsonl data.images.root=s3://bucket/a":   {av, ""},
		"data.path=files.jsonl data.images.root=/fsx/a":          {av, ""},
		"data.path=s3://bucket/a.jsonl":                          {},
		"data.path=s3://bucket/a.jsonl data.videos.column=video": {av, ""},
		"data.path=files.jsonl" + grpo + "a==1":                  {"a==1 " + av, "a.mp4"},
		"data.path=files.jsonl" + grpo + "AV==19.2.0":            {"AV==19.2.0", "a.mp4"},
	} {
		r := request(t, words)
		selectInputs(&r)
		spec, files, err := r.prepare()
		if err != nil {
			t.Fatalf("%s: %v", words, err)
		}
		pip, _ := spec.RuntimeEnv.Other["pip"].([]string)
		uploads := slices.DeleteFunc(strings.Fields(clipNames), func(name string) bool { return !files.Contains("clips/" + name) })
		if strings.Join(pip, " ") != want.pip || strings.Join(uploads, " ") != want.uploads {
			t.Errorf("%s installs %q and uploads %q, want %q", words, pip, uploads, want)
		}
	}
	wantError(t, request(t, "data.path=files.jsonl --exclude=clips").Check(), exit.Usage, `the video "clips/a.mp4" is not in the upload`)
}

func TestAgentsGetDecoder(t *testing.T) {
	enterProject(t)
	writeVideoRows(t)
	cfg := request(t, "data.path=plain.jsonl data.videos.column=clip").Config
	remote := request(t, "data.path=/fsx/parts.jsonl data.videos.files=true").Config
	if got := agentPackages(ray.RuntimeEnv{}, remote); !slices.Equal(got, []string{videofile.Requirement}) {
		t.Errorf("with data.videos.files, the agents install %q", got)
	}
	t.Chdir("w")
	for given, want := range map[string]string{
		`{}`:                                videofile.Requirement,
		`{"pip": {"packages": ["b"]}}`:      videofile.Requirement,
		`{"pip": {"packages": ["av>=19"]}}`: "",
		`{"conda": "base"}`:                 "",
	} {
		var env ray.RuntimeEnv
		if err := json.Unmarshal([]byte(given), &env); err != nil {
			t.Fatal(err)
		}
		if got := strings.Join(agentPackages(env, cfg), " "); got != want {
			t.Errorf("%s: got %q, want %q", given, got, want)
		}
	}
}
