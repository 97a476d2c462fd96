package main

import (
	"encoding/csv"
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"testing"
)

// progressOf returns what a run's directory says of each of its steps.
func progressOf(t testing.TB, dir string) (losses, norms []float64) {
	t.Helper()
	f, err := os.Open(filepath.Join(dir, "progress.csv"))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	lines, err := csv.NewReader(f).ReadAll()
	if err != nil {
		t.Fatal(err)
	}
	column := map[string]int{}
	for i, name := range lines[0] {
		column[name] = i
	}
	for _, l := range lines[1:] {
		if l[column["loss"]] == "" {
			continue // an evaluation
		}
		loss, err1 := strconv.ParseFloat(l[column["loss"]], 64)
		norm, err2 := strconv.ParseFloat(l[column["grad_norm"]], 64)
		if err := errors.Join(err1, err2); err != nil {
			t.Fatal(err)
		}
		losses, norms = append(losses, loss), append(norms, norm)
	}
	return losses, norms
}
