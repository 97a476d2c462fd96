package runner

import (
	"context"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/base/configkey"
	"github.com/gofsdp/gofsdp/internal/dataformat/dataset"
	"github.com/gofsdp/gofsdp/internal/remote/fetch"
	"github.com/gofsdp/gofsdp/internal/remote/store"
	"github.com/gofsdp/gofsdp/train"
)

// nodeInputs let a node's other ranks open what its first rank has prepared. They grow with the files.
type nodeInputs struct {
	DataIndex []byte
	Paths     inputPaths
}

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

// pinInputs returns a context in which all nodes and attempts download the same files, and records
// the commits of the Hub datasets. It is collective. After an error it returns ctx.
func (r *rank) pinInputs(ctx context.Context) (context.Context, error) {
	if !slices.ContainsFunc(configkey.Values(r.cfg, configkey.Downloadable), func(p string) bool { return store.IsURI(p) || dataset.IsURI(p) }) {
		return ctx, nil
	}
	list := r.listInputs
	if r.spec.Listed {
		list = r.checkListing
	}
	content, err := broadcast(r, "listing", func() ([]byte, error) { return list(ctx) })
	if err != nil || r.start.LocalRank != 0 { // only a node's first rank downloads
		return ctx, err
	}
	var listing fetch.Listing
	if err := decompressJSON(content, &listing); err != nil {
		return ctx, err
	}
	r.rec.DatasetRevisions = listing.Revisions
	return fetch.WithListing(ctx, &listing), nil
}

// listInputs makes the run's compressed listing, and leaves it with the launcher. A resumed run keeps
// the Hub commits of its checkpoint.
func (r *rank) listInputs(ctx context.Context) ([]byte, error) {
	listing, err := fetch.ListS3(ctx, configkey.Inputs(r.cfg, configkey.Downloadable))
	if err != nil {
		return nil, err
	}
	saved := fetch.Revisions{}
	for key, commit := range r.spec.Resume.Settings {
		if name, ok := strings.CutPrefix(key, revisionPrefix); ok {
			saved[name] = commit
		}
	}
	if listing.Revisions, err = fetch.PinData(ctx, r.cfg.Data, r.cfg.Train.Task.Path, saved, r.logf); err != nil {
		return nil, err
	}
	content, err := compressJSON(listing)
	if err != nil {
		return nil, err
	}
	return content, r.send(event{Listing: content})
}

// checkListing returns the compressed listing of an earlier attempt, with its stale objects marked.
func (r *rank) checkListing(ctx context.Context) ([]byte, error) {
	content, err := r.session.Request(requestListing)
	if err != nil {
		return nil, err
	}
	var listing fetch.Listing
	if err := decompressJSON(content, &listing); err != nil {
		return nil, err
	}
	listing.FindStale(ctx)
	return compressJSON(listing)
}
