package dataset

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/bmatcuk/doublestar/v4"
	"go.yaml.in/yaml/v3"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
	"github.com/gofsdp/gofsdp/internal/base/textfile"
)

// The files that describe a folder.
const (
	cardFile = "README.md"
	// HiddenCard holds a card's header on its own. It is the only hidden file that is read.
	HiddenCard = ".huggingface.yaml"
	stateFile  = "state.json"        // of Dataset.save_to_disk
	dictFile   = "dataset_dict.json" // of DatasetDict.save_to_disk
)

// saved returns the splits of a folder that save_to_disk wrote, or nil for another folder.
// A single Dataset has one split, without a name.
func (f Folder) saved() (splits, error) {
	if !f.has(dictFile) {
		files, err := f.savedFiles(".")
		if files == nil {
			return nil, err
		}
		return splits{"": files}, nil
	}
	var dict struct{ Splits []string }
	text, err := f.Read(dictFile)
	if err != nil {
		return nil, err
	}
	if json.Unmarshal(text, &dict) != nil || len(dict.Splits) == 0 {
		return nil, fmt.Errorf("%s lists no splits; save the dataset again", dictFile)
	}
	s := splits{}
	for _, name := range dict.Splits {
		if s[name], err = f.savedFiles(name); err != nil {
			return nil, err
		}
	}
	return s, nil
}

// savedFiles returns the Arrow files that dir's state.json lists. Other ones, such as the
// cache files of map and filter, are not part of the dataset.
func (f Folder) savedFiles(dir string) (files []string, err error) {
	name := path.Join(dir, stateFile)
	if !f.has(name) {
		return nil, nil
	}
	text, err := f.Read(name)
	if err != nil {
		return nil, err
	}
	var state struct {
		Files []struct{ Filename string } `json:"_data_files"`
	}
	if err := json.Unmarshal(text, &state); err != nil && bytes.Contains(text, []byte(`"_data_files"`)) {
		return nil, fmt.Errorf("%s: %w; copy or save the dataset again", name, err)
	}
	for _, entry := range state.Files {
		file := path.Join(dir, entry.Filename)
		if !f.has(file) {
			return nil, fmt.Errorf("%s lists %s, which is missing; copy or save the dataset again", name, entry.Filename)
		}
		files = append(files, file)
	}
	return files, nil
}

// cardConfig is an entry of configs in a dataset card.
type cardConfig struct {
	Name      string         `yaml:"config_name"`
	Default   bool           `yaml:"default"`
	DataDir   string         `yaml:"data_dir"`
	DataFiles patternList    `yaml:"data_files"`
	Options   map[string]any `yaml:",inline"`
}

// patternList holds file patterns by split. Those that are given without one are for train.
type patternList map[string][]string

func (p *patternList) UnmarshalYAML(node *yaml.Node) error {
	*p = patternList{}
	for _, item := range listOf(node) {
		entry := struct {
			Split string
			Path  yaml.Node
		}{"train", *item}
		if item.Kind != yaml.ScalarNode {
			if err := item.Decode(&entry); err != nil {
				return err
			}
		}
		for _, pattern := range listOf(&entry.Path) {
			if pattern.Kind != yaml.ScalarNode {
				return fmt.Errorf("line %d: an entry of data_files needs a split and a path", item.Line)
			}
			(*p)[entry.Split] = append((*p)[entry.Split], pattern.Value)
		}
	}
	return nil
}

// listOf returns the elements of a list, or else the node itself.
func listOf(node *yaml.Node) []*yaml.Node {
	if node.Alias != nil {
		node = node.Alias
	}
	if node.Kind == yaml.SequenceNode {
		return node.Content
	}
	return []*yaml.Node{node}
}

var (
	frontMatter = lazyregexp.New(`(?s)^\s*(---[ \t]*\r?\n.*?\n)---[ \t]*(\r?\n|$)`)
	configsKey  = lazyregexp.New(`(?m)^["']?configs["']?\s*:`)
)

// cardHeader returns the YAML that has the key configs, and the name of its file. HiddenCard
// overrides the README, as in datasets.
func (f Folder) cardHeader() (name string, header []byte, err error) {
	for _, name := range []string{HiddenCard, cardFile} {
		if !f.has(name) {
			continue
		}
		if header, err = f.Read(name); err != nil {
			return name, nil, err
		}
		header = textfile.Decode(header)
		if name == cardFile {
			m := frontMatter.FindSubmatch(header)
			if m == nil {
				break
			}
			header = m[1]
		}
		if configsKey.Match(header) {
			return name, header, nil
		}
	}
	return "", nil, nil
}

// configs returns the configurations of the folder's card, if it has any.
func (f Folder) configs() ([]cardConfig, error) {
	name, header, err := f.cardHeader()
	if header == nil {
		return nil, err
	}
	var card struct{ Configs yaml.Node }
	var configs []cardConfig
	if err = yaml.Unmarshal(header, &card); err == nil {
		for _, node := range listOf(&card.Configs) {
			if node.Kind == yaml.MappingNode { // old cards list only names
				configs = append(configs, cardConfig{})
				err = errors.Join(err, node.Decode(&configs[len(configs)-1]))
			}
		}
	}
	if err != nil {
		return nil, fmt.Errorf("%s: configs: %s; correct the card, or name the files", name, strings.Join(strings.Fields(err.Error()), " "))
	}
	return configs, nil
}

// defaultConfig returns the index of the configuration that load_dataset picks, or -1.
func defaultConfig(configs []cardConfig) int {
	if i := slices.IndexFunc(configs, func(c cardConfig) bool { return c.Default }); i >= 0 {
		return i
	}
	return slices.IndexFunc(configs, func(c cardConfig) bool { return c.Name == "default" || len(configs) == 1 })
}

// splitsIn returns the splits of a configuration. A split whose files are absent is empty.
func (c cardConfig) splitsIn(f Folder) splits {
	names := f.Sub(c.DataDir).Names
	s := splits{}
	if c.DataFiles == nil {
		s, _ = splitsByName(dataFiles(names))
	}
	for split, patterns := range c.DataFiles {
		s[split] = slices.DeleteFunc(slices.Clone(names), func(name string) bool {
			return !isData(name) || IsMetadata(name) || !slices.ContainsFunc(patterns, func(p string) bool { return match(p, name) })
		})
		if slices.ContainsFunc(s[split], IsTable) {
			s[split] = slices.DeleteFunc(s[split], func(name string) bool { return !IsTable(name) })
		}
	}
	for split, files := range s {
		s[split] = inDir(c.DataDir, files)
	}
	return s
}

// noteUnread adds to s what the configuration lists for a split, and splitsIn leaves out.
func (c cardConfig) noteUnread(f Folder, split string, s *Selection) {
	sub, read := f.Sub(c.DataDir), setOf(s.Files)
	if c.DataFiles == nil {
		s.warnOfFormats(inDir(c.DataDir, otherFormats(sub.Names, split)))
		return
	}
	var unread []string
	for _, pattern := range c.DataFiles[split] {
		literal := !strings.ContainsAny(pattern, "*?[")
		if literal && !sub.has(path.Clean(pattern)) {
			s.Missing = append(s.Missing, path.Join(c.DataDir, pattern))
		}
		for _, name := range sub.Names {
			full := path.Join(c.DataDir, name)
			if !read[full] && (literal || IsArchive(name) || isData(name) && !IsMetadata(name)) && match(pattern, name) {
				unread, read[full] = append(unread, full), true
			}
		}
	}
	s.warnOfFormats(unread)
}

func (s *Selection) warnOfFormats(unread []string) {
	if len(unread) > 0 {
		s.OtherFormats = append(s.OtherFormats, unread...)
		s.Warnings = append(s.Warnings, FormatWarning(unread))
	}
}

// FormatWarning is the warning for files that belong to the data, but are not read.
func FormatWarning(names []string) string {
	return fmt.Sprintf("ignoring %s, in another or an unsupported format; to read such files, name them directly, after unpacking any archive but .gz and .zst", List(names))
}

func setOf(names []string) map[string]bool {
	set := make(map[string]bool, len(names))
	for _, name := range names {
		set[name] = true
	}
	return set
}

// match applies a glob, in which braces are ordinary characters. Hidden names match only
// if the pattern has a hidden part.
func match(pattern, name string) bool {
	pattern = strings.NewReplacer("{", `\{`, "}", `\}`).Replace(path.Clean(pattern))
	ok, _ := doublestar.Match(pattern, name)
	return ok && (!strings.Contains("/"+name, "/.") || strings.Contains("/"+pattern, "/."))
}

// warnings names the options of a configuration that would change how datasets reads its files.
func (c cardConfig) warnings() []string {
	options := slices.DeleteFunc(slices.Sorted(maps.Keys(c.Options)), func(key string) bool {
		return slices.Contains([]string{"description", "version", "features", "sep", "delimiter"}, key)
	})
	if len(options) == 0 {
		return nil
	}
	return []string{fmt.Sprintf("ignoring the reader options in %s (%s); check the rows with gofsdp data inspect", cardFile, List(options))}
}
