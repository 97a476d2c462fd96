package data

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/gofsdp/gofsdp/internal/base/atomicfile"
	"github.com/gofsdp/gofsdp/internal/base/progress"
	"github.com/gofsdp/gofsdp/internal/base/rowcount"
	"github.com/gofsdp/gofsdp/internal/data/chat"
	"github.com/gofsdp/gofsdp/internal/data/rowdecode"
)

// scanResult is the state of a corpus after its scan, in the form that a scan file stores. Whatever a scan
// leaves for later steps belongs here, and whatever it reads belongs in scanFileName.
type scanResult struct {
	Stats           Stats
	Held            bitset
	HeldDocs        int
	Excluded        bitset
	Account         rowcount.Counts
	Threshold       float64
	Examples, Chats bool
	Digest          [32]byte

	ThinkingOn, ThinkingOff int
	Variables               [32]byte
	DroppedBytes            int
	DroppedExample          byte
	Corrections, Salts      []string

	LeakedHeldOut, LeakedTask, LeakedImages int
	TaskRows, ImageRows                     int
	FirstTaskRow                            string

	Requests        chat.RequestSummary
	ReplayMatches   bitset
	SourceDocuments []int
	Tails           []int64  // by file
	Checksums       []uint64 // by file
	Images          imageFiles
	Log             []string
}

// scanOrRestore scans and splits the corpus, unless the cache has the result for these files and settings.
func (c *corpus) scanOrRestore(ctx context.Context, prefix []byte) error {
	scan := func(ctx context.Context) error {
		err := c.split.choose(ctx, digestOf{prefix: prefix})
		if err != nil {
			c.refusals = nil // the warnings may explain the error
		}
		c.stats.MarkedWrong = c.reportColumns()
		if err == nil && c.refused() == nil {
			c.split.reportExclusions()
			c.classes.report(c.log)
		}
		return cmp.Or(err, c.refused())
	}
	if c.cacheDir == "" || c.split.holdsOutAll() {
		return scan(ctx)
	}
	name, wait, err := c.scanFileName(ctx, prefix)
	if err != nil { // the scan reports an unreadable file
		return scan(ctx)
	}
	path := filepath.Join(c.cacheDir, name)
	if r, err := readScanResult(ctx, path); err == nil && r.Images.areCurrent(ctx, c.images) {
		c.restore(r)
		c.images = c.images.withSampleOf(ctx)
		c.scanFile = name
		return nil
	}
	_ = progress.Sleep(ctx, wait) // the scan reports a cancellation
	var scanErr error
	scanned := false
	err = atomicfile.WriteShared(path, 0o644, func(f *os.File) error {
		scanned = true
		c.heldOutRows = &scanWriter{file: f}
		defer func() { c.heldOutRows = nil }()
		var r scanResult
		if r, scanErr = c.record(ctx, scan); scanErr != nil {
			return scanErr
		}
		return c.heldOutRows.finish(r)
	})
	switch {
	case !scanned: // a read-only cache may still have the tokens
		return scan(ctx)
	case err == nil:
		c.scanFile = name
	}
	return scanErr
}

// scanFileName hashes all that a scan depends on, except the image files that its rows name. The caller
// waits for the returned time before it reads the files; see fileStamp.untilReliable.
func (c *corpus) scanFileName(ctx context.Context, prefix []byte) (name string, wait time.Duration, _ error) {
	s := c.settings
	sources, _ := json.Marshal(s.Sources) // they hold pointers; cannot fail
	s.Sources = nil
	s.CacheDir = ""
	s.Images.ModelDir = ""
	// These only affect packing.
	s.SequenceLength = 0
	s.MaxSequenceLength = 0
	s.LongRows = ""
	s.WholeRows = false
	s.SharePrefixes = false
	s.Recurrent = false
	s.Replay = 0
	s.ReplayPrompts = nil
	s.ReplayKeys = nil

	h := sha256.New()
	fmt.Fprintf(h, "gofsdp scan\n%s\n%x\n%#v\n%s\n%v %q\n", programIdentity(), prefix, s, sources, c.split.threshold, c.Corrections.Names)
	fmt.Fprintln(h, c.task.heldOut, c.task.rows)
	for _, candidate := range c.replay.candidates {
		fmt.Fprintln(h, candidate.question)
	}
	if template, err := c.ChatTemplate(); err == nil {
		fmt.Fprintln(h, template.CacheKey())
	} else {
		fmt.Fprintln(h, errors.Is(err, chat.ErrNoTemplate))
	}
	if c.images != nil {
		processor, _ := c.images.processor() // a row with an image reports the error
		fmt.Fprintln(h, processor, c.images.pixelBoxes, c.images.timing())
	}
	for _, f := range c.files {
		progress.Tick(ctx)
		fmt.Fprintf(h, "%q %q %v %q %d %v %v\n", f.name, f.path, f.validation, f.source.prefix(), f.tailAt, f.parts, f.scale)
		if f.imageDir != "" { // each listing writes it again, under a hash of its content
			continue
		}
		stamp, err := stampOf(f.path)
		if err != nil {
			return "", 0, err
		}
		fmt.Fprintln(h, stamp)
		wait = max(wait, stamp.untilReliable())
	}
	return fmt.Sprintf("%x.scan", h.Sum(nil)), wait, nil
}

// record runs scan, and returns its results with the lines that it logged.
func (c *corpus) record(ctx context.Context, scan func(context.Context) error) (scanResult, error) {
	var lines []string
	log := c.log
	c.log = func(format string, args ...any) {
		lines = append(lines, fmt.Sprintf(format, args...))
		log(format, args...)
	}
	references := c.collectImagePaths()
	err := scan(progress.WithLog(ctx, progress.Log(ctx, log)))
	c.log = log
	c.onImagePath = nil
	if err != nil {
		return scanResult{}, err
	}
	r := scanResult{
		Stats: c.stats, Examples: c.examples, Chats: c.chats, Digest: c.digest,
		ThinkingOn: c.replies.thinkingOn, ThinkingOff: c.replies.thinkingOff, Variables: c.replies.variables,
		DroppedBytes: c.dropped.count, DroppedExample: c.dropped.example, Corrections: c.Corrections.Names, Salts: c.Corrections.Salts,
		LeakedHeldOut: c.leaks.heldOut, LeakedTask: c.leaks.task, LeakedImages: c.leaks.images,
		TaskRows: c.leaks.taskRows, ImageRows: c.leaks.imageRows, FirstTaskRow: c.leaks.firstTaskRow,
		ReplayMatches: c.replay.matches, Images: c.images.describeFiles(ctx, *references), Log: lines, Requests: c.requests,
		Held: c.split.held, HeldDocs: c.split.heldDocs, Threshold: c.split.threshold, Excluded: c.split.excluded.rows, Account: c.account,
	}
	for _, s := range c.sources {
		r.SourceDocuments = append(r.SourceDocuments, s.scanned.documents)
	}
	for _, f := range c.files {
		r.Tails = append(r.Tails, f.tailAt)
		r.Checksums = append(r.Checksums, f.checksum)
	}
	return r, nil
}

// collectImagePaths returns a list to which the following passes add each distinct path of an image.
func (c *corpus) collectImagePaths() *[]imageReference {
	var references []imageReference
	seen := map[imageReference]bool{}
	c.onImagePath = func(reference imageReference) {
		reference.Name = strings.Clone(reference.Name)
		if !seen[reference] {
			seen[reference] = true
			references = append(references, reference)
		}
	}
	return &references
}

// restore is the inverse of record.
func (c *corpus) restore(r scanResult) {
	c.summary = summary{
		stats: r.Stats, examples: r.Examples, chats: r.Chats, digest: r.Digest,
		replies: replySummary{r.ThinkingOn, r.ThinkingOff, r.Variables},
		dropped: droppedBytes{r.DroppedBytes, r.DroppedExample},
		leaks: leaks{
			heldOut: r.LeakedHeldOut, task: r.LeakedTask, images: r.LeakedImages,
			taskRows: r.TaskRows, imageRows: r.ImageRows, firstTaskRow: r.FirstTaskRow,
		},
	}
	c.split.assignment = assignment{held: r.Held, heldDocs: r.HeldDocs, excluded: exclusions{rows: r.Excluded}}
	c.account = r.Account
	c.requests = r.Requests
	c.split.threshold = r.Threshold
	c.replay.matches = r.ReplayMatches
	c.Corrections = rowdecode.Corrections{Names: r.Corrections, Salts: r.Salts}
	c.images = r.Images.newTable(c.settings)
	for i, s := range c.sources {
		s.scanned.documents = r.SourceDocuments[i]
	}
	for i := range c.files {
		f := &c.files[i]
		f.tailAt = r.Tails[i]
		if f.source == nil || f.source.config.Limit == 0 { // drawing a sample reads all rows
			f.checksum = r.Checksums[i]
		}
	}
	for _, line := range r.Log {
		c.log("%s", line)
	}
}
