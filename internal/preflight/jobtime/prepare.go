package jobtime

import (
	"fmt"
	"math"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/progress"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/storage/hub"
	"github.com/gofsdp/gofsdp/internal/storage/store"
)

// Prepare is the phase in which each node scans and tokenizes the data, as far as it outlasts the download of the weights.
const Prepare = "prepare"

// The CPU costs were measured once, on a 2 GHz Xeon.
var (
	readCost     = Rate{"reading rows", 10, "s/GB", 1e-9} // the part of a pass that one thread does
	tokenizeCost = Rate{"tokenizing", 80, "CPU-s/GB", 1e-9}
	rowCost      = Rate{"formatting", 50, "CPU-s per million rows", 1e-6}
	jpegCost     = Rate{"checking JPEG images", 2, "CPU-s per gigapixel", 1e-9}
	imageCost    = Rate{"checking other images", 20, "CPU-s per gigapixel", 1e-9}
)

// That much text, or that many pixels, take about a second. Less is not worth a line.
const minPreparedBytes, minPreparedPixels = 16 << 20, 500_000_000

// prepare prices two passes over the rows, on a node without cached tokens.
func (e *estimator) prepare() {
	size := e.volume.Text
	hasImages := size.JPEGPixels+10*size.OtherPixels >= minPreparedPixels
	if size.Bytes < minPreparedBytes && !hasImages {
		return
	}
	bytes, disk := float64(size.Bytes), e.out.rate(diskRate)
	pass := bytes * e.out.rate(readCost)
	written := float64(size.CacheBytes) / disk
	var reread float64
	if files := e.DataBytes + e.HubDataBytes; e.RAM > 0 && files+size.CacheBytes > e.RAM { // the page cache cannot hold them
		reread = float64(files) / disk
	}
	compute := (bytes*e.out.rate(tokenizeCost) + float64(size.Rows)*e.out.rate(rowCost)) / float64(e.CPUs)
	what := "scanning and tokenizing " + text.Bytes(size.Bytes) + " of text"
	if hasImages {
		compute += (float64(size.JPEGPixels)*e.out.rate(jpegCost) + float64(size.OtherPixels)*e.out.rate(imageCost)) / float64(e.CPUs)
		what += fmt.Sprintf(" and checking %.1f gigapixels of images", float64(size.JPEGPixels+size.OtherPixels)/1e9)
	}
	seconds := max(pass, reread) + max(pass, compute, reread+written)

	detail := what + " per node on " + text.Count(e.CPUs, "CPU") + ", unless cached"
	hidden := min(e.out.Phase(progress.Download), seconds)
	if hidden > 0 {
		detail += "; another " + Format(hidden) + " overlaps the download"
	}
	const opening = 1 // seconds, after the download
	e.add(Prepare, max(seconds-hidden, opening), "%s", detail)
}

// downloadData prices the datasets that each node downloads.
func (e *estimator) downloadData() {
	var seconds float64
	var parts []string
	if e.DataFiles > 0 {
		requests := math.Ceil(float64(e.DataFiles)/store.ParallelRequests) * e.out.rate(s3Latency)
		seconds = max(requests, float64(e.DataBytes)/e.out.rate(diskRate))
		parts = append(parts, text.Bytes(e.DataBytes)+" in "+text.Count(e.DataFiles, "file")+" per node from S3")
	}
	if e.HubDataBytes >= minPreparedBytes {
		seconds += float64(e.HubDataBytes) / min(hub.Connections*e.out.rate(hubRate), e.out.rate(diskRate))
		parts = append(parts, text.Bytes(e.HubDataBytes)+" per node from the Hub")
	}
	e.add(Data, seconds, "%s", strings.Join(parts, ", and "))
}
