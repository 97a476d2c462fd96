package recipe

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/tidwall/gjson"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/data/chat"
	"github.com/gofsdp/gofsdp/internal/data/sample"
	"github.com/gofsdp/gofsdp/internal/fetch"
	"github.com/gofsdp/gofsdp/internal/storage/hfcache"
)

// rowFacts are what the rows of a dataset have. They decide which of a trainer's rules matter.
type rowFacts struct {
	count   int
	partial bool // the dataset is so large that these may be the facts of a sample
	columns map[string]columnFacts
	skipped int // rows that LLaMA-Factory leaves out

	turns   bool // a chat has several replies
	thinks  bool // a text has a think tag
	padded  bool // a text starts or ends with white space
	tools   bool
	tagged  bool // a text has a tool call or result in tags
	reasons bool // a message has a field with reasoning
	fields  bool // a message has more than a role and content
	images  bool
	prefill bool // a list of messages ends with the assistant's
	videos  bool
	audio   bool
	unusual [shapeCount]int // rows of each shape
}

type columnFacts struct {
	filled  int    // rows in which it is not empty
	lists   int    // rows in which it is a list
	example string // its first text, or that of its first item
	folder  string // that holds all of those, if they are paths
}

func (f rowFacts) has(column string) bool {
	_, ok := f.columns[column]
	return ok
}

func (f rowFacts) usesEncoder() bool { return f.images || f.videos }

// rows returns the facts that hold for any of the datasets.
func (r *Recipe) rows() (all rowFacts) {
	for _, d := range r.allDatasets() {
		f := d.rows
		all.turns = all.turns || f.turns
		all.thinks = all.thinks || f.thinks
		all.padded = all.padded || f.padded
		all.tools = all.tools || f.tools
		all.tagged = all.tagged || f.tagged
		all.partial = all.partial || f.partial
		all.reasons = all.reasons || f.reasons
		all.prefill = all.prefill || f.prefill
		all.images = all.images || f.images
		all.videos = all.videos || f.videos
	}
	return all
}

// survey reads a dataset's rows as they are, or a sample of a large one.
func (r *Recipe) survey(ctx context.Context, d *dataset) error {
	s := data.Settings{Path: []string{d.path}, TextKey: "text", CacheDir: r.options.CacheDir, Format: r.options.Format}
	ctx = sample.With(ctx, fetch.NewSampler(ctx, s, func(string, ...any) {})) // init's own reading logs
	if err := fetch.Data(ctx, &s, nil, nil); err != nil {
		return err
	}
	d.rows = rowFacts{columns: map[string]columnFacts{}}
	isSkipped := r.skipsRow(d)
	for text := range s.RawRows(ctx) {
		row := gjson.Parse(text)
		d.rows.add(row)
		if isSkipped(row) {
			d.rows.skipped++
		}
	}
	if d.rows.count == 0 {
		return r.surveyText(ctx, d, s)
	}
	sampler := sample.From(ctx)
	d.rows.partial = sampler != nil && (sampler.HasRemote() || storedSize(s.Path) > sampler.Local)
	return nil
}

// surveyText accepts a dataset without columns if it is plain text that the recipe packs.
func (r *Recipe) surveyText(ctx context.Context, d *dataset, s data.Settings) error {
	if _, err := data.Texts(ctx, s); err != nil {
		return err
	}
	if !r.job.limit.packs {
		return errors.New(d.path + ` has no rows with columns; to train each line as a row, write it as JSONL with the column "text"`)
	}
	d.rows.count, d.rows.columns["text"] = 1, columnFacts{filled: 1}
	r.differs(d.key, "%s is trained whole, with one end token per file, whereas %s makes a row of each line", d.path, r.trainer.Name)
	d.first, d.sample = 0, 0
	return nil
}

// storedSize returns the bytes in the files and directories that patterns match.
func storedSize(patterns []string) (size int64) {
	for _, pattern := range patterns {
		paths, _ := filepath.Glob(pattern)
		if hfcache.Exists(pattern) {
			paths = []string{pattern}
		}
		for _, path := range paths {
			path, _ = filepath.EvalSymlinks(path) // the survey has read it
			_ = filepath.WalkDir(path, func(name string, _ fs.DirEntry, _ error) error {
				if info, err := os.Stat(name); err == nil && !info.IsDir() {
					size += info.Size()
				}
				return nil
			})
		}
	}
	return size
}

// toolTag matches in JSON, which may escape angle brackets.
var toolTag = lazyregexp.New(`tool_(call|response)(>|\\u003[eE])`)

func (f *rowFacts) add(row gjson.Result) {
	f.count++
	f.tagged = f.tagged || toolTag.MatchString(row.Raw)
	for shape, has := range findShapes(row) {
		if has {
			f.unusual[shape]++
		}
	}
	for name, cell := range row.ForEach {
		column := f.columns[name.Str]
		if !chat.IsEmpty(cell) {
			column.add(cell)
			f.addCell(name.Str, cell)
		}
		f.columns[strings.Clone(name.Str)] = column
	}
}

func (c *columnFacts) add(cell gjson.Result) {
	const maxPath = 1024
	c.filled++
	if cell.IsArray() {
		c.lists++
	}
	for _, item := range cell.Array() {
		if item.IsObject() {
			item = item.Get(`[path,video].0`)
		}
		if item.IsArray() { // of frames
			item = item.Get("0")
		}
		if item.Str == "" || len(item.Str) > maxPath {
			return
		}
		if c.example == "" {
			c.example = strings.Clone(item.Str)
			c.folder = filepath.Dir(c.example)
		}
		c.folder = enclosingFolder(c.folder, item.Str)
	}
}

// enclosingFolder returns the nearest of an absolute folder and its parents that holds path. It keeps a relative one.
func enclosingFolder(folder, path string) string {
	for filepath.IsAbs(folder) && folder != "/" && !strings.HasPrefix(path, folder+"/") {
		folder = filepath.Dir(folder)
	}
	return folder
}

func (f *rowFacts) addCell(name string, cell gjson.Result) {
	f.tools = f.tools || name == "tools"
	f.videos = f.videos || name == "videos"
	f.audio = f.audio || name == "audios"
	messages, items := 0, cell.Array()
	f.prefill = f.prefill || len(items) > 1 && chat.RoleOf(items[len(items)-1]) == chat.Assistant
	for _, item := range items {
		f.addText(item)
		if item.IsArray() { // an earlier turn of Alpaca's history
			f.turns = true
			f.addText(item.Get("0"))
			f.addText(item.Get("1"))
		} else if item.IsObject() {
			f.addMessage(item)
			if item.Get("assistant").Exists() { // one of ms-swift's pairs of human and assistant
				messages += 2
			} else if chat.RoleOf(item) != chat.System {
				messages++
			}
		}
	}
	f.turns = f.turns || messages > 2
}

func (f *rowFacts) addMessage(message gjson.Result) {
	role, fields := chat.RoleOf(message), 0
	for name, field := range message.ForEach {
		if chat.IsEmpty(field) {
			continue
		}
		fields++
		f.addText(field)
		f.tools = f.tools || name.Str == "tool_calls" || slices.Contains([]string{"tool", "tool_call", "function_call", "observation"}, field.Str)
		f.reasons = f.reasons || role == chat.Assistant && slices.Contains([]string{"reasoning_content", "reasoning", "thinking"}, name.Str)
	}
	f.fields = f.fields || role != "" && fields > 2
}

func (f *rowFacts) addText(v gjson.Result) {
	f.thinks = f.thinks || strings.Contains(v.Str, "think>")
	f.padded = f.padded || len(strings.TrimSpace(v.Str)) != len(v.Str)
}
