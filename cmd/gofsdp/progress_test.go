package main

import (
	"encoding/csv"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"testing"
)

// progressOf returns what a run's directory says of each of its steps.
func progressOf(t testing.TB, dir string) (losses, norms []float64) {
	t.Helper()
	return progressColumn(t, dir, "loss"), progressColumn(t, dir, "grad_norm")
}

// progressColumn returns a column of a run's progress.csv, by step.
func progressColumn(t testing.TB, dir, name string) (values []float64) {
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
	loss, column := slices.Index(lines[0], "loss"), slices.Index(lines[0], name)
	for _, l := range lines[1:] {
		if l[loss] == "" {
			continue // an evaluation
		}
		value, err := strconv.ParseFloat(l[column], 64)
		if err != nil {
			t.Fatal(err)
		}
		values = append(values, value)
	}
	return values
}
