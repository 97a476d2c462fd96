package report

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strconv"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/gofsdp/gofsdp/internal/remote/store"
	"github.com/gofsdp/gofsdp/record"
)

// Entry identifies a run and its outcome.
type Entry struct {
	Name         string       `json:"name"`
	State        record.State `json:"state"`
	FailureClass string       `json:"failure_class,omitempty"`
	Started      time.Time    `json:"started,omitzero"`
	Model        string       `json:"model,omitempty"`
	Steps        int          `json:"steps"`
	Note         string       `json:"note,omitempty"`
	Problems     []Problem    `json:"problems,omitempty"`
}

func (r *run) entry() Entry {
	e := Entry{Name: r.name, State: r.state(), Started: r.Started, Model: orZero(r.Model.Source), Steps: r.steps(), Note: r.Note, Problems: r.problems}
	if f := r.failure(); f != nil {
		e.FailureClass = f.Class
	}
	return e
}

func (e Entry) outcome() string {
	if e.FailureClass != "" {
		return fmt.Sprintf("%s (%s)", e.State, e.FailureClass)
	}
	return string(e.State)
}

func openDir(ctx context.Context, location string) (store.ReadFunc, error) {
	if !store.IsURI(location) {
		if info, err := os.Stat(location); errors.Is(err, fs.ErrNotExist) || err == nil && !info.IsDir() {
			return nil, fmt.Errorf("%s: no such directory; runs are stored under run.storage_path", location)
		}
	}
	return store.Files(ctx, location)
}

// Listing is a list of runs, oldest first.
type Listing []Entry

// List finds the runs directly under a directory or S3 URI, which may itself be a run.
// It reads only their records.
func List(ctx context.Context, location string) (Listing, error) {
	read, err := openDir(ctx, location)
	if err != nil {
		return nil, err
	}
	children, err := store.ReadDir(ctx, location)
	if err != nil {
		return nil, fmt.Errorf("listing %s: %w", location, err)
	}
	if e := readEntry(read, baseName(location)); e.Name != "" {
		return Listing{e}, nil
	}
	list := make(Listing, len(children))
	var readers errgroup.Group
	readers.SetLimit(16) // hides S3's latency
	for i, child := range children {
		readers.Go(func() error {
			if sub, err := store.Files(ctx, store.Join(location, child.Name)); err == nil && child.IsDir {
				list[i] = readEntry(sub, child.Name)
			}
			return ctx.Err()
		})
	}
	err = readers.Wait()
	list = slices.DeleteFunc(list, func(e Entry) bool { return e.Name == "" })
	slices.SortStableFunc(list, func(a, b Entry) int { return a.Started.Compare(b.Started) })
	return list, err
}

// readEntry returns the zero Entry if the directory is not a run's.
func readEntry(read store.ReadFunc, name string) Entry {
	r := &run{name: name}
	if errors.Is(r.readRecord(read), fs.ErrNotExist) {
		if _, err := read(metricsFile); err != nil {
			return Entry{}
		}
	}
	return r.entry()
}

func (l Listing) print(p *printer) {
	if len(l) == 0 {
		p.heading("No runs found")
	}
	var rows, problems [][]string
	for _, e := range l {
		steps := "-"
		if e.Steps > 0 {
			steps = strconv.Itoa(e.Steps)
		}
		rows = append(rows, []string{e.Name, timestamp(e.Started), e.outcome(), steps, e.Model, truncate(e.Note, 100)})
		for _, problem := range e.Problems {
			problems = append(problems, []string{e.Name + "/" + problem.File, problem.Error})
		}
	}
	p.table([]string{"Run", "Started (UTC)", "Outcome", "Steps", "Model", "Note"}, rows)
	p.table([]string{"Damaged file", "Problem"}, problems)
}
