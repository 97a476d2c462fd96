package main

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/record"
)

// emptyTasks is the number of rows that init writes for an environment that makes its own tasks.
const emptyTasks = 1000

// writeStarterWithTasks is writeStarter for --environment or --episode without --data. It first writes a file of empty rows
// beside the configuration, unless an earlier init has, and removes a new one after a failure.
func (c *initCommand) writeStarterWithTasks(a *app) error {
	path, rows := "tasks.jsonl", strings.Repeat("{}\n", emptyTasks)
	if c.File != "-" {
		path = strings.TrimSuffix(c.File, filepath.Ext(c.File)) + "-tasks.jsonl"
	}
	c.Data = []string{path}
	if existing, err := os.ReadFile(path); err == nil && string(existing) == rows {
		return c.writeStarter(a)
	} else if err == nil {
		return exit.User(fmt.Errorf("%s exists already; pass it with --data, or remove it", path))
	}
	if err := record.WriteFileAtomic(path, []byte(rows), 0o644); err != nil {
		return exit.User(err)
	}
	a.notef("note: without --data, %s must make the tasks; %s has an empty row for each of %d", cmp.Or(c.Episode, "reset"), path, emptyTasks)
	if err := c.writeStarter(a); err != nil {
		os.Remove(path) // err matters more
		return fmt.Errorf("%w; if the environment needs rows, pass them with --data", err)
	}
	return nil
}
