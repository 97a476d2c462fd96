package fetch

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/configkey"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/data/dataset"
	"github.com/gofsdp/gofsdp/internal/storage/hub"
)

// Revisions maps Hub datasets, as OWNER/NAME@REVISION, to commits.
type Revisions = map[string]string

// pathList is a setting that names data.
type pathList struct {
	key      string
	paths    *[]string
	use      dataset.Use
	settings data.Settings // that select files in directories
}

// NameSources gives s a copy of its sources, which keep their names when their paths are replaced.
func NameSources(s *data.Settings) {
	s.Sources = slices.Clone(s.Sources)
	for i := range s.Sources {
		source := &s.Sources[i]
		source.Name = cmp.Or(source.Name, strings.Join(source.Path, ", "))
	}
}

// RowSettings returns the settings that select the files of a dataset and read its rows.
func RowSettings(s data.Settings, in configkey.Input) data.Settings {
	switch {
	case in.Entry >= 0:
		return s.OfSource(in.Entry)
	case in.Kind == configkey.Training, in.Kind == configkey.Validation:
		return s
	}
	return data.Settings{Allow: s.Allow}
}

// pathLists returns the settings that name data. task is train.task.path or nil. It calls NameSources.
func pathLists(s *data.Settings, task *[]string) (lists []pathList) {
	NameSources(s)
	for _, in := range configkey.Inputs(s, configkey.Datasets) {
		use := dataset.Training
		if in.Kind == configkey.Validation {
			use = dataset.Validation
		}
		lists = append(lists, pathList{"data." + in.Key, in.List, use, RowSettings(*s, in)})
	}
	if task != nil {
		lists = append(lists, pathList{"train.task.path", task, dataset.Testing, data.Settings{Allow: s.Allow}})
	}
	return lists
}

// PinData returns the commits of the Hub datasets in s and task, for PinnedData. Those in
// known, such as a checkpoint's, are kept. The result is empty if there is no such dataset.
func PinData(ctx context.Context, s data.Settings, task []string, known Revisions, log func(string, ...any)) (Revisions, error) {
	h := newHubReader(known, log)
	used := Revisions{}
	err := eachURI(ctx, pathLists(&s, &task), func(_ pathList, u dataset.URI) (_ []string, err error) {
		used[u.Repo()], err = h.pin(ctx, u)
		return nil, err
	})
	return used, err
}

// eachURI replaces each hf:// path by the paths that visit returns, in new slices. It stops
// at the first error, since the lists usually name the same repository.
func eachURI(ctx context.Context, lists []pathList, visit func(pathList, dataset.URI) ([]string, error)) error {
	for _, l := range lists {
		if !slices.ContainsFunc(*l.paths, dataset.IsURI) {
			continue
		}
		var replaced []string
		for _, p := range *l.paths {
			if !dataset.IsURI(p) {
				replaced = append(replaced, p)
				continue
			}
			u, err := dataset.ParseURI(p)
			if err != nil {
				return exit.User(fmt.Errorf("%s: %w", l.key, err))
			}
			local, err := visit(l, u)
			if ctx.Err() != nil {
				return ctx.Err()
			} else if err != nil {
				return exit.User(fmt.Errorf("%s: %s: %w", l.key, p, err))
			}
			replaced = append(replaced, local...)
		}
		*l.paths = replaced
	}
	return nil
}

// hubReader reads each repository at one commit.
type hubReader struct {
	revisions Revisions
	log       func(string, ...any)
}

func newHubReader(known Revisions, log func(string, ...any)) hubReader {
	if log == nil {
		log = func(string, ...any) {}
	}
	h := hubReader{Revisions{}, log}
	maps.Copy(h.revisions, known)
	return h
}

func (h hubReader) pin(ctx context.Context, u dataset.URI) (commit string, err error) {
	if commit = h.revisions[u.Repo()]; commit == "" {
		commit, err = hub.PinDataset(ctx, u.Repo(), h.log)
		h.revisions[u.Repo()] = commit
	}
	return commit, err
}

func (h hubReader) selectFiles(ctx context.Context, l pathList, u dataset.URI) (repo *hub.Dataset, s dataset.Selection, err error) {
	commit, err := h.pin(ctx, u)
	if err == nil {
		repo, err = hub.OpenDataset(ctx, u.Repo(), commit, h.log)
	}
	if err != nil {
		return nil, s, err
	}
	folder := dataset.Folder{Names: repo.Names(), Read: func(name string) ([]byte, error) { return repo.Read(ctx, name) }}
	if len(l.settings.Include) > 0 && u.Path == "" {
		folder.Names = slices.DeleteFunc(folder.Names, func(name string) bool { return !l.settings.Includes(path.Base(name)) })
	}
	s, err = u.Select(folder, l.use)
	if s.HeldOut != nil {
		trained := l.settings.Allows(data.AllowLeakedRows)
		s.Files = slices.DeleteFunc(s.Files, func(name string) bool { return !trained && slices.Contains(s.HeldOut, name) })
		s.Warnings = append(s.Warnings, dataset.GlobWarning(s.HeldOut, trained))
	}
	if len(l.settings.Include) > 0 {
		s.Missing = slices.DeleteFunc(s.Missing, func(name string) bool { return !l.settings.Includes(path.Base(name)) })
	}
	if repo.Unlisted != nil {
		if len(s.Missing) > 0 {
			err = fmt.Errorf("the card lists %s, which is not there", dataset.List(s.Missing))
		}
		if err == nil && s.Split != "" && len(l.settings.Include) == 0 {
			err = dataset.MissingShard(s.Files)
		}
		if err != nil {
			err = fmt.Errorf("%v (among the cached files); %w", err, repo.Unlisted)
		}
	}
	if err == nil && l.use == dataset.Training && u.Split == "" {
		err = l.settings.CheckKeptListing(s, repo.Size)
	}
	return repo, s, err
}

// download returns the local paths of the files that u selects.
func (h hubReader) download(ctx context.Context, l pathList, u dataset.URI) ([]string, error) {
	repo, selection, err := h.selectFiles(ctx, l, u)
	if err != nil {
		return nil, err
	}
	what := text.Count(len(selection.Files), "file")
	if selection.Split != "" {
		what = fmt.Sprintf("the split %s (%s)", selection.Split, what)
	}
	if selection.Config != "" {
		what += " in the configuration " + selection.Config
	}
	paths, err := repo.Fetch(ctx, text.Count(len(selection.Files), "file"), selection.Files)
	if err != nil {
		return nil, err
	}
	h.log("%s: %s of %s at revision %s", l.key, what, u.ID, h.revisions[u.Repo()])
	for _, warning := range selection.AllWarnings() {
		h.log("warning: %s: %s", u.ID, warning)
	}
	return paths, nil
}
