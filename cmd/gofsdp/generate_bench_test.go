package main

import (
	"bufio"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// BenchmarkGenerateMemory compares the peak memory of generate --input for 200,000 and 20,000 prompts.
// They share most of their text, so that the model computes little. Run it with -benchtime=1x.
func BenchmarkGenerateMemory(b *testing.B) {
	prefix := rowWriter{rand.New(rand.NewPCG(1, 1)), 22, 0}.words(1)
	dir := b.TempDir()
	mustSucceed(b, os.CopyFS(dir+"/model", os.DirFS(plainModel)))
	var files []string
	for _, rows := range []int{20_000, 200_000} {
		f, err := os.Create(filepath.Join(dir, fmt.Sprint(rows, ".jsonl")))
		mustSucceed(b, err)
		w := bufio.NewWriter(f)
		for i := range rows {
			fmt.Fprintf(w, "{\"prompt\": \"%s %d\"}\n", prefix, i)
		}
		mustSucceed(b, errors.Join(w.Flush(), f.Close()))
		files = append(files, f.Name())
	}
	for name, binary := range map[string]string{"": *planningBinary, "baseline-": *planningBaseline} {
		if binary == "" {
			continue
		}
		var peaks []float64
		for _, file := range files {
			var stderr strings.Builder
			command := exec.Command(binary, "generate", dir+"/model", "--input", file, "--tokens", "1", "--threads", "1")
			command.Stderr = &stderr
			if err := command.Run(); err != nil {
				b.Fatalf("%v\n%s", err, &stderr)
			}
			peaks = append(peaks, peakMiB(command.ProcessState))
		}
		b.ReportMetric(peaks[0], name+"small-MiB")
		b.ReportMetric(peaks[1], name+"large-MiB")
		b.ReportMetric(peaks[1]/peaks[0], name+"ratio")
	}
}
