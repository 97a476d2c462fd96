package record

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
)

// RewindProgress reopens progress.csv for a run that resumes after step. It passes each
// row up to that step to keep and drops the rest. The first column must be the step.
func (d *Dir) RewindProgress(step int, keep func(Metrics) error, columns ...string) (_ *Progress, err error) {
	file, err := os.OpenFile(d.ProgressFile(), os.O_RDWR|os.O_CREATE, 0o666)
	if err != nil {
		return nil, explain(err)
	}
	defer func() {
		if err != nil {
			file.Close()
		}
	}()
	p := &Progress{appendFile{file: file}, slices.Clone(columns)}
	for lines := bufio.NewReader(file); ; {
		line, err := lines.ReadString('\n')
		if errors.Is(err, io.EOF) { // a killed writer may leave part of a line
			break
		} else if err != nil {
			return nil, err
		}
		cells := strings.Split(strings.TrimSpace(line), ",")
		if len(cells) != len(columns) || p.size == 0 && !slices.Equal(cells, columns) {
			return nil, fmt.Errorf("%s: unexpected columns at byte %d; restore the file or move it away", file.Name(), p.size)
		}
		if p.size > 0 {
			row := Metrics{}
			for i, cell := range cells {
				if v, err := strconv.ParseFloat(cell, 64); err == nil {
					row[columns[i]] = v
				}
			}
			if row[columns[0]] > float64(step) || step == 0 { // a new start repeats the evaluation at step 0
				break
			}
			if err := keep(row); err != nil {
				return nil, err
			}
		}
		p.size += int64(len(line))
	}
	if err = file.Truncate(p.size); err == nil && p.size == 0 {
		err = p.line(columns)
	}
	return p, err
}

// RemoveEvents removes the run's TensorBoard files.
func (d *Dir) RemoveEvents() error {
	names, err := fs.Glob(os.DirFS(d.path), "events.out.tfevents.*")
	for _, name := range names {
		err = errors.Join(err, os.Remove(filepath.Join(d.path, name)))
	}
	return err
}

// Sync makes the rows written so far durable.
func (p *Progress) Sync() error { return p.file.Sync() }
