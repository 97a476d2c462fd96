package dataset

import (
	"fmt"
	"path"
	"slices"
	"strings"
)

// Described selects from a local folder whose card or save_to_disk files assign files to
// splits. It returns nil for other folders. Without a default configuration, those of the
// card are read together, with a warning.
func (f Folder) Described(use Use) (*Selection, error) {
	s, err := f.saved()
	var configs []cardConfig
	if s == nil && err == nil {
		s, configs, err = f.cardSplits()
	}
	if s == nil {
		return nil, err
	}
	var selection Selection
	read := []string{s.defaultFor(use)}
	switch name := read[0]; {
	case name != "" && len(s[name]) == 0:
		return nil, fmt.Errorf("the files of the split %s are missing; copy them, or name the files to read", name)
	case name != "":
		selection = s.only(name)
	case !s.anyHeldOut():
		selection.Files = s.only("").Others
		selection.Files = append(selection.Files, s[""]...)
		if read = s.names(); len(read) > 1 {
			selection.Warnings = []string{mergeWarning("the splits", read)}
		}
	default:
		return nil, fmt.Errorf("the dataset has the splits %s; name the files or the directory of the one to read", List(s.names()))
	}
	var merged []string
	for _, c := range configs {
		own := c.splitsIn(f)
		if !slices.ContainsFunc(read, func(split string) bool { return len(own[split]) > 0 }) {
			continue // a copy may have only some configurations
		}
		merged, selection.Warnings = append(merged, c.Name), append(selection.Warnings, c.warnings()...)
		for _, split := range read {
			c.noteUnread(f, split, &selection)
		}
	}
	selection.Warnings = slices.Compact(selection.Warnings)
	if len(merged) > 1 {
		selection.Warnings = append(selection.Warnings, mergeWarning("the configurations", merged))
	}
	return &selection, nil
}

func mergeWarning(what string, names []string) string {
	return fmt.Sprintf("reading %s %s together; to read one, name its directory or files", what, List(names))
}

// cardSplits returns nil if there is no card, or if it describes none of the files.
func (f Folder) cardSplits() (all splits, configs []cardConfig, err error) {
	configs, err = f.configs()
	if i := defaultConfig(configs); i >= 0 {
		configs = configs[i : i+1]
	}
	all, found := splits{}, false
	for _, c := range configs {
		for name, files := range c.splitsIn(f) {
			all[name], found = append(all[name], files...), found || len(files) > 0
		}
	}
	if !found {
		return nil, nil, err
	}
	return all, configs, nil
}

// ByName selects from the files of a local folder by their names. Unlike datasets, it
// reads a folder whole unless that mixes training data with a validation or test split,
// because most folders were not laid out for that library. isSource, which may be nil,
// recognizes code and markup: foo_test.go and testing.md are no test splits.
func ByName(names []string, use Use, isSource func(name string) bool) Selection {
	var kinds [unknownUse + 1][]string
	var exact, loose []string // held-out files
	var exactData [unknownUse + 1]bool
	hasTraining := map[string]bool{} // directories with a file whose own name says so
	for _, name := range names {
		if kind, _ := kindOfFile(path.Base(name)); kind == Training {
			hasTraining[path.Dir(name)] = true
		}
	}
	partners := partnersOf(names)
	for _, name := range names {
		kind, isExact := kindOfFile(name)
		// A file's name wins over its directory's in train/test.csv, and in
		// training_data/a_test.csv beside a_train.csv.
		own, ownExact := kindOfFile(path.Base(name))
		if IsTable(name) && kind == Training && own.heldOut() && (ownExact || hasTraining[path.Dir(name)]) {
			kind, isExact = own, ownExact
		}
		if isSource != nil && isSource(name) {
			if kind, isExact = kindOfFile(path.Dir(name) + "/"); !isExact {
				kind = unknownUse
			}
		} else if isExact && !strings.Contains(name, "/") {
			exactData[kind] = true
		}
		isExact = isExact || kind.heldOut() && IsTable(name) && partners.marksSplit(name)
		kinds[kind] = append(kinds[kind], name)
		if kind.heldOut() && isExact {
			exact = append(exact, name)
		} else if kind.heldOut() {
			loose = append(loose, name)
		}
	}
	train, unassigned := kinds[Training], kinds[unknownUse]
	// strength_training.jsonl beside oncology.jsonl is one more subject.
	byChance := train != nil && unassigned != nil && exact == nil && loose != nil && !slices.ContainsFunc(train, partners.marksTraining)
	if byChance {
		train = nil
	}
	whole, texts := Selection{Files: names}, !slices.ContainsFunc(names, IsTable)
	// In a collection of texts, a few names have such words by chance.
	evident := exactData[Training] && (exactData[Validation] || exactData[Testing])
	chance := texts && !evident && (train == nil || len(unassigned) > len(names)/2)
	switch {
	case exact == nil && loose == nil, chance, train == nil && use != Training:
		return whole
	case train == nil:
		s := whole
		s.ByChance = byChance
		if exact != nil && unassigned != nil {
			s = Selection{Split: "train", Files: slices.Concat(unassigned, loose), Others: exact}
		} else {
			loose = slices.Concat(exact, loose)
		}
		if loose != nil {
			s.Warnings = []string{fmt.Sprintf("training on %s, named like a validation or test split; to choose, name the files in data.path", List(loose))}
		}
		return s
	}
	all := splits{}
	for kind, list := range keywords {
		if kinds[kind] != nil {
			all[list[0]] = kinds[kind]
		}
	}
	s := all.only(all.defaultFor(use))
	if use == Training && texts {
		s.Files = slices.Concat(s.Files, unassigned)
	} else if use == Training && unassigned != nil {
		s.Unassigned, s.Warnings = unassigned, []string{unassignedWarning(unassigned)}
	}
	return s
}

// partners has the kinds of the files that share a directory and all words but that of a split, as qa.csv and qa_test.csv do.
type partners map[string][]Use

func partnerKey(name string) string {
	return path.Join(path.Dir(name), strings.Join(datasetWords(path.Base(name)), "_"))
}

func partnersOf(names []string) partners {
	all := partners{}
	for _, name := range names {
		kind, _ := kindOfFile(path.Base(name))
		if key := partnerKey(name); IsTable(name) && !slices.Contains(all[key], kind) {
			all[key] = append(all[key], kind)
		}
	}
	return all
}

// marksSplit reports whether a file's word of a split is no chance: it has a partner, or is named like test_set.
func (p partners) marksSplit(name string) bool {
	own, _ := kindOfFile(path.Base(name))
	rest := strings.Join(datasetWords(path.Base(name)), "_")
	hasPartner := slices.ContainsFunc(p[partnerKey(name)], func(kind Use) bool { return kind.heldOut() != own.heldOut() })
	return own != unknownUse && (hasPartner || slices.Contains([]string{"set", "data", "dataset", "split"}, rest))
}

// marksTraining is marksSplit for a training file. Only the word "training" in its own name is also ordinary English.
func (p partners) marksTraining(name string) bool {
	_, isExact := kindOfFile(name)
	return isExact || !IsTable(name) || !slices.Contains(words(path.Base(name)), "training") || p.marksSplit(name)
}

func unassignedWarning(names []string) string {
	return fmt.Sprintf("ignoring %s, in no split; to read such files, name them directly", List(names))
}
