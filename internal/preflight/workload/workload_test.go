package workload

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/deploy"
	"github.com/gofsdp/gofsdp/internal/cluster/submit"
)

func load(text string) (*config.Config, *config.Binding) {
	var cfg config.Config
	b := config.Bind(&cfg)
	b.Load("run.yaml", []byte(text))
	return &cfg, b
}

func TestEmbeddedConfigRoundTrips(t *testing.T) {
	cfg, b := load("data: {path: [a]}\ntrain: {lr: 2e-5, sample: {prompts: [a]}}")
	cfg.Train.Sample.Prompts = []string{"$HOME ${X} $(id) `id`", `\$ \x24 "a" 'b'`, "a:\n- b # c", "é🙂", strings.Repeat("long ", 30)}
	m, err := Render(cfg, b, deploy.Options{Package: "https://example.com/a.zip"})
	if err != nil {
		t.Fatal(err)
	}
	var embedded string
	deploy.Lint(m.YAML, deploy.LintOptions{ParseConfig: func(text []byte) (deploy.Workload, error) {
		embedded = string(text)
		return Parser(nil)(text)
	}})
	got, _ := load(embedded)
	if diff := cmp.Diff(cfg.Tree(), got.Tree()); diff != "" {
		t.Errorf("%s\nembedded config:\n%s", diff, embedded)
	}
	// Some timeouts have another default on a cluster, but only while they are unset.
	if strings.Contains(embedded, "timeout") {
		t.Errorf("unset keys were written:\n%s", embedded)
	}
}

func TestForClusterFillsInShape(t *testing.T) {
	for scaling, want := range map[string][2]int{
		"{}":                         {2, 4},
		"{num_workers: 1}":           {1, 1},
		"{num_workers: 6}":           {2, 3},
		"{num_workers: 12}":          {3, 4},
		"{num_workers: 8, nodes: 1}": {1, 8},
	} {
		cfg, b := load("data: {path: [a]}\ntrain: {batch: 24}\nscaling: " + scaling)
		w, err := forCluster(cfg, b, deploy.Options{})
		if got := [2]int{w.Nodes, w.RanksPerNode}; err != nil || got != want {
			t.Errorf("%s: got %v nodes and ranks per node (%v), want %v", scaling, got, err, want)
		}
	}
}

func TestHandWrittenManifestGetsNoDefaultShape(t *testing.T) {
	cfg, b := load("data: {path: [a]}\nscaling: {num_workers: 8}")
	if w, err := ForManifest([]byte("entrypoint: ./gofsdp launch run.yaml"), cfg, b); err != nil || w.Nodes != 1 {
		t.Errorf("got %d nodes (%v), want the 1 that the launcher would use", w.Nodes, err)
	}
}

func TestStoragePathMatchesLauncher(t *testing.T) {
	if got := (deploy.Options{}).StoragePath("."); got != submit.StorageRoot {
		t.Errorf("deploy copies results from %s, but the launcher writes them to %s", got, submit.StorageRoot)
	}
}

func TestJobName(t *testing.T) {
	for file, want := range map[string]string{
		"dir/My $(run).v2.yaml":             "gofsdp-my-run-v2",
		"gofsdp.yaml":                       "gofsdp",
		"训练.yaml":                           "gofsdp",
		strings.Repeat("abc_", 20) + ".yml": "gofsdp" + strings.Repeat("-abc", 10),
	} {
		if got := JobName(file); got != want {
			t.Errorf("JobName(%q) = %q, want %q", file, got, want)
		}
	}
}
