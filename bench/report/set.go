package report

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/gofsdp/gofsdp/bench/scenario"
)

// Set holds the benchmark results of one machine, one per scenario.
type Set struct {
	Dir     string // directory of the result files
	Results []*scenario.Result
}

// Sets reads the results in dir or, if it has none, in each of its subdirectories that
// does. Errors include the file name.
func Sets(dir string) ([]*Set, error) {
	dirs, err := directories(dir)
	if err != nil {
		return nil, err
	}
	var sets []*Set
	var errs []error
	for _, d := range dirs {
		set, err := ReadSet(d)
		sets, errs = append(sets, set), append(errs, err)
	}
	return sets, errors.Join(errs...)
}

func directories(dir string) ([]string, error) {
	if files, err := resultFiles(dir); err != nil || len(files) > 0 {
		return []string{dir}, err
	}
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, err
	}
	var found []string
	for _, e := range entries {
		sub := filepath.Join(dir, e.Name())
		if !e.IsDir() {
			continue
		}
		files, err := resultFiles(sub)
		if err != nil {
			return nil, err
		}
		if len(files) > 0 {
			found = append(found, sub)
		}
	}
	if len(found) == 0 {
		return nil, fmt.Errorf("%s has no results: no SCENARIO.json in it or its subdirectories; pass the output directory of gofsdp bench run", dir)
	}
	return found, nil
}

// resultFiles returns the JSON files in dir, sorted by name.
func resultFiles(dir string) ([]string, error) {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, err
	}
	var files []string
	for _, e := range entries {
		if !e.IsDir() && filepath.Ext(e.Name()) == ".json" {
			files = append(files, filepath.Join(dir, e.Name()))
		}
	}
	return files, nil
}

// ReadSet reads a directory of results, or a single result file. It returns the errors of
// all files together.
func ReadSet(path string) (*Set, error) {
	info, err := os.Stat(path)
	if err != nil {
		return nil, err
	}
	files, dir := []string{path}, filepath.Dir(path)
	if info.IsDir() {
		if files, err = resultFiles(path); err != nil {
			return nil, err
		}
		if len(files) == 0 {
			return nil, fmt.Errorf("%s has no results: no file SCENARIO.json", path)
		}
		dir = path
	}
	set := &Set{Dir: dir}
	var errs []error
	for _, file := range files {
		r, err := readResult(file)
		if err != nil {
			errs = append(errs, err)
			continue
		}
		if i := slices.IndexFunc(set.Results, func(o *scenario.Result) bool { return o.Scenario.Name == r.Scenario.Name }); i >= 0 {
			errs = append(errs, fmt.Errorf("%s: scenario %s is also in another file; keep one", file, r.Scenario.Name))
			continue
		}
		set.Results = append(set.Results, r)
	}
	slices.SortStableFunc(set.Results, func(a, b *scenario.Result) int {
		return cmp.Or(cmp.Compare(kindOrder(a), kindOrder(b)),
			cmp.Compare(b.Scenario.Work.Precision, a.Scenario.Work.Precision), // f32 before bf16
			cmp.Compare(a.Scenario.Name, b.Scenario.Name))
	})
	return set, errors.Join(errs...)
}

// kindOrder returns a scenario's display position by kind of work, most important first,
// or -1 for an unknown kind.
func kindOrder(r *scenario.Result) int {
	return slices.Index([]string{scenario.Steps, scenario.Collectives, scenario.Operations, scenario.Startup}, r.Scenario.Work.Kind)
}

// readResult reads one result file, and rejects it if it is not a valid result in the current format.
func readResult(file string) (*scenario.Result, error) {
	text, err := os.ReadFile(file)
	if err != nil {
		return nil, err
	}
	r := new(scenario.Result)
	if err := json.Unmarshal(text, r); err != nil {
		return nil, fmt.Errorf("%s: not a result of gofsdp bench run: %w", file, err)
	}
	switch name := r.Scenario.Name; {
	case name == "":
		return nil, fmt.Errorf("%s: not a result of gofsdp bench run: it names no scenario", file)
	case r.Format != scenario.Format:
		return nil, fmt.Errorf("%s: format %d, want %d: another version of gofsdp wrote it; measure again with gofsdp bench run", file, r.Format, scenario.Format)
	case name != filepath.Base(name):
		return nil, fmt.Errorf("%s: invalid scenario name %q: it must be usable as a file name", file, name)
	case kindOrder(r) < 0:
		return nil, fmt.Errorf("%s: unknown work kind %q", file, r.Scenario.Work.Kind)
	}
	return r, nil
}
