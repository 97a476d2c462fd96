package main

import (
	_ "embed"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"strings"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/preflight/inputs"
)

// quickstartName stands for the built-in configuration where no file has that
// name.
const quickstartName = "quickstart"

//go:embed quickstart.yaml
var quickstart []byte

// storiesName is the built-in configuration that replaces the quickstart where Go,
// whose sources the quickstart trains on, is not installed.
const storiesName = "quickstart-stories"

//go:embed quickstart-stories.yaml
var quickstartStories []byte

// configured are the flags of whoever takes a configuration.
type configured struct {
	File string `arg:"" name:"config" help:"Configuration file, or quickstart for the built-in one."`
	changed
}

// changed are the flags that change what a configuration says.
type changed struct {
	Set     []string `group:"config" sep:"none" placeholder:"KEY=VALUE" help:"Override a configuration key, such as train.lr=1e-3. Repeatable."`
	Cluster string   `group:"config" placeholder:"FILE" help:"Replace the scaling and run sections that this file has."`
}

// spread are the flags of whoever spreads work over ranks; they stand for keys
// of the configuration. A nil one is not given.
type spread struct {
	Ranks    *int    `group:"config" placeholder:"N" help:"World size: the number of training processes, one per GPU (scaling.num_workers)."`
	Nodes    *int    `group:"config" placeholder:"N" help:"Number of nodes (scaling.nodes)."`
	Mesh     *string `group:"config" placeholder:"AxB" help:"Device mesh, across nodes x within a node, such as 2x4 (scaling.sharding.mesh)."`
	Strategy *string `group:"config" placeholder:"NAME" help:"Sharding strategy: auto, no_shard, shard_optimizer, shard_grad_op, full_shard, hybrid_shard, hybrid_full_shard or pipeline (scaling.sharding.strategy)."`
}

// assignment is what a flag sets.
type assignment struct{ flag, text string }

// assignments returns what the flags set.
func (s spread) assignments() (list []assignment) {
	if s.Ranks != nil {
		list = append(list, assignment{"--ranks", fmt.Sprintf("scaling.num_workers=%d", *s.Ranks)})
	}
	if s.Nodes != nil {
		list = append(list, assignment{"--nodes", fmt.Sprintf("scaling.nodes=%d", *s.Nodes)})
	}
	if s.Mesh != nil {
		list = append(list, assignment{"--mesh", "scaling.sharding.mesh=" + *s.Mesh})
	}
	if s.Strategy != nil {
		list = append(list, assignment{"--strategy", "scaling.sharding.strategy=" + *s.Strategy})
	}
	return list
}

// load returns the configuration, with a command's own assignments, with all
// mistakes in one error.
func (c configured) load(a *app, assignments ...assignment) (*config.Config, *config.Binding, error) {
	var cfg config.Config
	b := config.Bind(&cfg)
	_, err := os.Stat(c.File)
	switch name, text := c.inline(); {
	case name != "" && len(text) == 0:
		return nil, nil, exit.User(fmt.Errorf("%s: the environment variable is empty; set it to the configuration's YAML text", c.File))
	case name != "":
		b.Load(name, text)
	case err == nil:
		b.LoadFile(c.File)
	case errors.Is(err, fs.ErrNotExist):
		return nil, nil, exit.User(fmt.Errorf("there is no file %s; gofsdp init %s writes one with all defaults, and %s is a built-in configuration", c.File, c.File, quickstartName))
	default:
		return nil, nil, exit.User(err)
	}
	if c.Cluster != "" {
		b.ReplaceFile(c.Cluster, config.Cluster...)
	}
	for _, s := range c.Set {
		b.Set(s)
	}
	for _, x := range assignments {
		b.SetBy(x.flag, x.text)
	}
	b.RejectUnusedVocabSize()
	if err := b.Check(); err != nil {
		return nil, nil, exit.User(err)
	}
	a.sources = b.Sources()
	return &cfg, b, inputs.CheckEscapes(cfg, a.notef)
}

// inline returns a configuration that is not a file: a built-in one or, for env:NAME,
// the text of that environment variable. For a file, name is empty.
func (c configured) inline() (name string, text []byte) {
	if info, err := os.Stat(c.File); err == nil && !info.IsDir() {
		return "", nil
	}
	switch variable, isEnv := strings.CutPrefix(c.File, "env:"); {
	case isEnv:
		return "run", []byte(os.Getenv(variable))
	case c.File == storiesName:
		return c.File, quickstartStories
	case c.File != quickstartName:
		return "", nil
	}
	if _, err := exec.LookPath("go"); err != nil {
		return c.File, quickstartStories
	}
	return c.File, quickstart
}
