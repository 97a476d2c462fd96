package runner

import (
	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/base/configkey"
	"github.com/gofsdp/gofsdp/internal/remote/fetch"
	"github.com/gofsdp/gofsdp/train"
)

// inputPaths are a run's inputs on one node, by key, with downloads in place of remote names.
type inputPaths map[string][]string

func pathsOf(work train.Work) inputPaths {
	paths := inputPaths{}
	for _, in := range configkey.Inputs(&config.Config{Model: work.Model, Data: work.Data, Train: work.Train}, configkey.Downloadable) {
		paths[in.Key] = in.Values()
	}
	return paths
}

// apply replaces the inputs of work.
func (p inputPaths) apply(work *train.Work) {
	cfg := config.Config{Model: work.Model, Data: work.Data, Train: work.Train}
	fetch.NameSources(&cfg.Data)
	for _, in := range configkey.Inputs(&cfg, configkey.Downloadable) {
		in.Set(p[in.Key])
	}
	work.Model = cfg.Model
	work.Data = cfg.Data
	work.Train = cfg.Train
}
