package runner

import (
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/base/configkey"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/data/dataset"
	"github.com/gofsdp/gofsdp/internal/fetch"
	"github.com/gofsdp/gofsdp/internal/storage/store"
	"github.com/gofsdp/gofsdp/internal/train"
)

// nodeInputs let a node's other ranks open what its first rank has prepared. They grow with the files.
type nodeInputs struct {
	DataIndex []byte
	Paths     inputPaths
	SeenKeys  []string // of the model's history, as far as they match a row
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
	isRemote := func(p string) bool { return store.IsURI(p) || dataset.IsURI(p) }
	if !slices.ContainsFunc(configkey.Values(r.cfg, configkey.Downloadable), isRemote) {
		return ctx, nil
	}
	list := r.listInputs
	if r.spec.Listed == earlierAttempt {
		list = r.checkListing
	}
	content, err := r.broadcast("listing", func() ([]byte, error) { return list(ctx) })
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
// its own objects on S3, and the Hub commits of its checkpoint.
func (r *rank) listInputs(ctx context.Context) ([]byte, error) {
	listing, err := fetch.ListS3(ctx, configkey.Inputs(r.cfg, configkey.Downloadable))
	if err != nil {
		return nil, err
	}
	saved := fetch.Revisions{}
	if r.spec.Listed == earlierLauncher && !changeAllowed(r.cfg, pathKey(r.cfg)) && !changeAllowed(r.cfg, "data.include") {
		earlier, err := r.requestListing()
		if err != nil {
			return nil, err
		}
		r.keepOwnFiles(ctx, listing, earlier)
		maps.Copy(saved, earlier.Revisions)
	}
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

// keepOwnFiles makes listing ignore the files that the datasets have gained since the earlier one. If files of a
// path are gone, they may have moved, so all of its present files are compared with the checkpoint.
func (r *rank) keepOwnFiles(ctx context.Context, listing, earlier *fetch.Listing) {
	for _, c := range listing.ChangesSince(ctx, earlier, r.cfg.Data, r.cfg.Train.Task.Path) {
		if changeAllowed(r.cfg, c.Key) {
			continue
		}
		if len(c.Deleted) > 0 {
			r.logf("%s: %s is gone, so the present files of %s are compared with the run's data", c.Key, c.Deleted[0], c.Path)
			continue
		}
		if len(c.Modified) > 0 {
			r.logf("%s: %s was written again after the run had listed it", c.Key, c.Modified[0])
		}
		listing.IgnoreAdded(c)
		r.noteAddedFiles(c)
	}
}

func (r *rank) noteAddedFiles(c fetch.Change) {
	if len(c.Added) == 0 {
		return
	}
	key := c.Key
	if strings.HasPrefix(key, "data.sources.") {
		key = "data.sources"
	}
	advice := "start a new run"
	if key == pathKey(r.cfg) && !r.cfg.Train.Infers() {
		advice += ", or resume with " + key + " in run.checkpoint.allow_changes, which reshuffles the rows, so some are trained twice and others never"
	} else if !r.cfg.Train.Infers() {
		advice = "resume with " + key + " in run.checkpoint.allow_changes"
	}
	r.logf("%s: the run keeps its own files, and ignores %s, such as %s; to read all files, %s", c.Key, text.Count(len(c.Added), "new file"), c.Added[0], advice)
}

// checkListing returns the compressed listing of an earlier attempt, with its stale objects marked.
func (r *rank) checkListing(ctx context.Context) ([]byte, error) {
	listing, err := r.requestListing()
	if err != nil {
		return nil, err
	}
	current := listing.FindStale(ctx)
	for _, c := range current.ChangesSince(ctx, listing, r.cfg.Data, r.cfg.Train.Task.Path) {
		r.noteAddedFiles(c)
	}
	return compressJSON(listing)
}

func (r *rank) requestListing() (*fetch.Listing, error) {
	content, err := r.session.Request(requestListing)
	if err != nil {
		return nil, err
	}
	listing := new(fetch.Listing)
	return listing, decompressJSON(content, listing)
}
