package dataset

import (
	"cmp"
	"errors"
	"fmt"
	"net/url"
	"path"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
)

const (
	uriPrefix = "hf://datasets/"
	uriForm   = uriPrefix + "OWNER/NAME[@REVISION][/PATH][?config=NAME&split=NAME]"
	idPattern = `[A-Za-z0-9][\w.-]*/[A-Za-z0-9][\w.-]*`
)

var (
	// As in huggingface_hub, a slash ends the revision, except in the Hub's own refs.
	uriPattern = lazyregexp.New(`^` + uriPrefix + `(` + idPattern + `)(?:@(refs/convert/[\w.-]+|refs/pr/\d+|[\w%.+-]+))?(?:/(.*?))?(?:\?(\w+=.*))?$`)
	bareName   = lazyregexp.New(`^(?:hf://|https://(?:huggingface|hf)\.co/datasets/|datasets/)?(` + idPattern + `(?:@[\w.-]+)?)/?$`)
)

// URI names data on the Hugging Face Hub.
type URI struct {
	ID       string // OWNER/NAME
	Revision string // branch, tag or commit
	Path     string // file, directory or glob in the repository; may be empty
	Config   string // empty selects the default
	Split    string // likewise
}

// IsURI reports whether path names data on the Hub rather than a local file.
func IsURI(path string) bool { return strings.HasPrefix(path, "hf://") }

// ParseURI parses hf://datasets/OWNER/NAME[@REVISION][/PATH][?config=NAME&split=NAME].
func ParseURI(text string) (URI, error) {
	m := uriPattern.FindStringSubmatch(text)
	if m == nil {
		return URI{}, fmt.Errorf("%q is not of the form %s%s", text, uriForm, Hint(text))
	}
	revision, revisionErr := url.PathUnescape(cmp.Or(m[2], "main"))
	query, queryErr := url.ParseQuery(m[4])
	u := URI{ID: m[1], Revision: revision, Path: strings.Trim(m[3], "/"), Config: query.Get("config"), Split: query.Get("split")}
	err := cmp.Or(revisionErr, queryErr)
	for key, values := range query {
		if key != "config" && key != "split" || len(values) > 1 || values[0] == "" {
			err = errors.New("only config and split may follow ?, each once and with a value")
		}
	}
	if u.Path != "" && u.Config != "" {
		err = errors.New("give a path or a configuration, not both")
	}
	if strings.Contains(u.ID+u.Revision, "..") {
		err = errors.New(`a name or revision cannot contain ".."`)
	}
	if err != nil {
		return URI{}, fmt.Errorf("%q: %w; the form is %s", text, err, uriForm)
	}
	return u, nil
}

// Repo returns OWNER/NAME@REVISION.
func (u URI) Repo() string { return u.ID + "@" + u.Revision }

// Hint returns the end of an error message about a path that does not exist: its hf:// form
// if it looks like a dataset on the Hub, and otherwise nothing.
func Hint(path string) string {
	m := bareName.FindStringSubmatch(path)
	if m == nil || isData(path) || strings.HasPrefix(path, uriPrefix) {
		return ""
	}
	return "; for a dataset on the Hugging Face Hub, write " + uriPrefix + m[1]
}

// Select returns the files that u names in its repository, as load_dataset would choose
// them. Where that is ambiguous, the error lists the choices.
func (u URI) Select(repo Folder, use Use) (Selection, error) {
	s, err := u.selectFiles(repo, use)
	if i := slices.IndexFunc(s.Files, partialFile.MatchString); i >= 0 {
		s.Warnings = append(s.Warnings, fmt.Sprintf("%s holds only the start of its split, since the Hub converts only a part of a large dataset; for all rows, read the main branch", path.Dir(s.Files[i])))
	}
	return s, err
}

func (u URI) selectFiles(repo Folder, use Use) (Selection, error) {
	if repo.has(u.Path) && u.Split == "" {
		return Selection{Files: []string{u.Path}}, nil
	}
	if strings.ContainsAny(u.Path, "*?[") && u.Split == "" {
		files := slices.DeleteFunc(slices.Clone(repo.Names), func(name string) bool { return !match(u.Path, name) })
		if len(files) == 0 {
			return Selection{}, fmt.Errorf("the pattern %q matches no file of the repository", u.Path)
		}
		selection := Selection{Files: files}
		if use == Training {
			selection.HeldOut = ByName(files, use, nil).Others
		}
		return selection, nil
	}
	folder := repo.Sub(u.Path)
	if len(folder.Names) == 0 && u.Path != "" {
		return Selection{}, fmt.Errorf("the repository has no directory %s; check the path, and give a split only with a directory", u.Path)
	}
	s, annotate, err := u.splitsIn(folder)
	if err != nil {
		return Selection{}, err
	}
	name := cmp.Or(u.Split, s.defaultFor(use))
	switch _, exists := s[name]; {
	case !exists && u.Split != "":
		return Selection{}, fmt.Errorf("there is no split %q; choose one of: %s", name, List(s.names()))
	case !exists:
		return Selection{}, fmt.Errorf("choose a split with split=NAME after a ?, one of: %s", List(s.names()))
	}
	selection := s.only(name)
	annotate(&selection)
	if len(selection.Files) == 0 {
		problem := fmt.Sprintf("the split %s has no files in %s", name, supportedFormats)
		if len(selection.Missing) > 0 {
			problem += "; the card lists " + List(selection.Missing) + ", which the dataset lacks"
		}
		return Selection{}, errors.New(strings.Join(append([]string{problem}, selection.Warnings...), "; "))
	}
	selection.Files, selection.Others = inDir(u.Path, selection.Files), inDir(u.Path, selection.Others)
	if u.Path != "" {
		selection.Unassigned, selection.OtherFormats = inDir(u.Path, selection.Unassigned), inDir(u.Path, selection.OtherFormats)
	}
	if selection.Missing != nil {
		selection.Missing = inDir(u.Path, selection.Missing)
	}
	return selection, nil
}

// GlobWarning is the warning for a pattern in data.path that also matches held-out files.
func GlobWarning(heldOut []string, trained bool) string {
	if trained {
		return fmt.Sprintf("training on %s, named like a validation or test split", List(heldOut))
	}
	return fmt.Sprintf("leaving out %s, named like a validation or test split; to train on such files, name them directly", List(heldOut))
}

const supportedFormats = "a supported format (Parquet, Arrow, JSON, CSV, TSV or .txt)"

// splitsIn returns the splits of the configuration that u names. annotate adds to the selection of
// one of them what the user has to know about it.
func (u URI) splitsIn(f Folder) (s splits, annotate func(*Selection), err error) {
	configs, err := f.configs()
	if err != nil {
		return nil, nil, err
	}
	if configs == nil {
		configs = convertedConfigs(f.Names)
	}
	var names []string
	for _, c := range configs {
		names = append(names, c.Name)
	}
	switch i := slices.Index(names, u.Config); {
	case u.Config == "" && configs != nil:
		if i = defaultConfig(configs); i < 0 {
			return nil, nil, fmt.Errorf("choose a configuration with config=NAME after a ?, one of: %s", List(names))
		}
		fallthrough
	case i >= 0:
		if s = configs[i].splitsIn(f); len(s) == 0 {
			err = fmt.Errorf("the configuration %s has no files in %s", names[i], supportedFormats)
		}
		return s, func(selection *Selection) {
			selection.Warnings = configs[i].warnings()
			if len(configs) > 1 {
				selection.Config = names[i]
			}
			configs[i].noteUnread(f, selection.Split, selection)
		}, err
	case configs != nil:
		return nil, nil, fmt.Errorf("there is no configuration %q; choose one of: %s", u.Config, List(names))
	}
	_, name, _ := strings.Cut(u.ID, "/")
	if f.has(name + ".py") {
		return nil, nil, fmt.Errorf("the dataset is built by the script %s.py, which gofsdp does not run; name its data files as %s%s/PATH, or export it with save_to_disk", name, uriPrefix, u.ID)
	}
	if u.Config != "" && u.Config != "default" {
		return nil, nil, fmt.Errorf("the dataset's card has no configurations; remove config, or name a directory as %s%s/PATH", uriPrefix, u.ID)
	}
	if s, err = f.saved(); s[""] != nil {
		return splits{"train": s[""]}, func(*Selection) {}, nil
	} else if s != nil || err != nil {
		return s, func(*Selection) {}, err
	}
	s, unassigned := splitsByName(dataFiles(f.Names))
	if len(s) == 0 {
		return nil, nil, fmt.Errorf("there are no files in %s; convert the dataset with the datasets library", supportedFormats)
	}
	return s, func(selection *Selection) {
		if unassigned != nil {
			selection.Unassigned, selection.Warnings = unassigned, []string{unassignedWarning(unassigned)}
		}
		if labels := splitLabels(selection.Files); len(labels) > 1 {
			selection.Warnings = append(selection.Warnings, mergeWarning("the files of", labels))
		}
		selection.warnOfFormats(otherFormats(f.Names, selection.Split))
	}, nil
}

// MissingShard returns an error if files are numbered shards, as in train-00000-of-00004,
// and there are fewer of them than their names say.
func MissingShard(files []string) error {
	counts := map[string]int{}
	for pass := range 2 {
		for _, file := range files {
			slash := strings.LastIndex(file, "/") + 1
			m := shardName.FindStringSubmatch(file[slash:])
			if m == nil {
				continue
			}
			set := file[:slash] + m[1] + "-*-of-" + m[3]
			if pass == 0 {
				counts[set]++
			} else if fmt.Sprintf("%05d", counts[set]) < m[3] {
				return fmt.Errorf("only %d of the files %s are there", counts[set], set)
			}
		}
	}
	return nil
}
