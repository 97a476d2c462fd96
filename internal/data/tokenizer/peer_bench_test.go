package tokenizer

import (
	"bytes"
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"testing"
)

var (
	benchText       = flag.String("text", "", "text file for BenchmarkEncodeAgainstHuggingFace")
	benchVocabulary = flag.String("tokenizer", "", "its tokenizer.json")
	benchPython     = flag.String("python", "python3", "an interpreter that has tokenizers")
)

// BenchmarkEncodeAgainstHuggingFace encodes a text from memory on one thread, as documents of about 4 KB.
// The two sides take turns, start each round with an empty word cache, and are measured in CPU time.
func BenchmarkEncodeAgainstHuggingFace(b *testing.B) {
	if *benchText == "" {
		b.Skip("pass -args -text FILE -tokenizer FILE")
	}
	text, err := os.ReadFile(*benchText)
	if err != nil {
		b.Fatal(err)
	}
	documents := []string{""}
	for line := range strings.Lines(string(text)) {
		if len(documents[len(documents)-1]) >= 4000 {
			documents = append(documents, "")
		}
		documents[len(documents)-1] += line
	}
	megabytes := float64(len(text)) / 1e6
	var ratios []float64
	for b.Loop() {
		seconds, tokens := timeEncode(b, documents)
		peerSeconds, peerTokens := timeHuggingFace(b, documents)
		if tokens != peerTokens {
			b.Fatalf("got %d tokens, and Hugging Face %d", tokens, peerTokens)
		}
		b.Logf("%.1f MB: gofsdp %.1f MB/s, tokenizers %.1f MB/s", megabytes, megabytes/seconds, megabytes/peerSeconds)
		ratios = append(ratios, peerSeconds/seconds)
	}
	slices.Sort(ratios)
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(ratios[0], "min-ratio")
	b.ReportMetric(ratios[len(ratios)/2], "median-ratio")
	b.ReportMetric(ratios[len(ratios)-1], "max-ratio")
}

func timeEncode(b *testing.B, documents []string) (seconds float64, tokens int) {
	tok, err := Load(*benchVocabulary)
	if err != nil {
		b.Fatal(err)
	}
	runtime.GC()
	start := cpuSeconds()
	var ids []int32
	for _, d := range documents {
		ids = tok.Encode(ids[:0], d)
		tokens += len(ids)
	}
	return cpuSeconds() - start, tokens
}

func timeHuggingFace(b *testing.B, documents []string) (seconds float64, tokens int) {
	input, _ := json.Marshal(documents) // strings always encode
	peer := exec.Command(*benchPython, "../../../bench/peers/encode.py", *benchVocabulary)
	peer.Stdin = bytes.NewReader(input)
	out, err := peer.CombinedOutput()
	if err == nil {
		_, err = fmt.Sscan(string(out), &seconds, &tokens)
	}
	if err != nil {
		b.Fatalf("%v\n%s", err, out)
	}
	return seconds, tokens
}

func cpuSeconds() float64 {
	var usage syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &usage) // the arguments are valid
	return float64(usage.Utime.Nano()+usage.Stime.Nano()) / 1e9
}
