package data

import (
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/tidwall/gjson"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/data/chat"
	"github.com/gofsdp/gofsdp/internal/data/columns"
	"github.com/gofsdp/gofsdp/internal/data/imageref"
	"github.com/gofsdp/gofsdp/internal/data/pixels"
	"github.com/gofsdp/gofsdp/internal/data/videofile"
)

// This file has the ignored parts of rows without which a run would learn another task.

// The ends of their descriptions.
const (
	marksWrong       = "which seems to mark the answer as wrong"
	historyPart      = `column "history"`
	markdownImages   = "a Markdown image in the prompt, which stays text"
	contradictedUnit = "the prompt's unit or image size, which no longer holds once data.images.coordinates has converted the answers"
	missingMedia     = `a prompt's image or video, which its tag or field refers to, but the row's column "images" or "videos" lacks`
)

// changesTask reports whether an ignored part stops a new run if many rows have it.
func changesTask(part string) bool {
	ends := []string{marksWrong, historyPart, markdownImages, missingMedia, chat.UnreadSegment, chat.UnreadIndex, contradictedUnit}
	return slices.ContainsFunc(ends, func(end string) bool { return strings.HasSuffix(part, end) })
}

var markdownImage = lazyregexp.New(`!\[[^\]]*\]\([^)\s]+\.(png|jpe?g|gif|webp|bmp)\b`)

// rowHints are signs that a file's layout was misread, although each row is valid.
type rowHints struct {
	answerPairs int                    // rows whose output is a list of two sentences
	splits      map[string]splitValues // by the column of images, and by each unread one
	firstCopy   map[string]string      // of each image that Roboflow has exported, by its original's name
	augmented   int                    // rows with another copy of such an image
	media       mediaHints
}

type splitValues struct{ training, heldOut bool }

// addHints examines a row that was read as an example.
func (a *columnAudit) addHints(cells chat.Columns, d *document) {
	if d.images == nil && d.Contains("![") && slices.ContainsFunc(d.requests(), markdownImage.MatchString) {
		a.count(markdownImages)
	}
	if d.images == nil && slices.ContainsFunc(d.Chat.Messages, expectsMedia) {
		a.count(missingMedia)
	}
	if a.readsImages {
		a.hints.media.add(cells, a.read, d)
	}
	if output := columns.Parse(cells.Get("output")); !a.templated && output.IsArray() && areTwoSentences(output.Array()) {
		a.hints.answerPairs++
	}
	for _, c := range cells {
		value, isImage := c.Value.Str, c.Name == d.imageColumn
		if isImage { // as in test/1.png
			a.hints.addCopy(value)
			value = path.Base(path.Dir(value))
		}
		isTraining, isHeldOut := value == "train", slices.Contains(heldOutValues, value)
		if isImage && value != "test" { // datasets often reuse another's validation images
			isHeldOut = false
		}
		if !isTraining && !isHeldOut || a.read(c.Name) && !isImage {
			continue
		}
		if a.hints.splits == nil {
			a.hints.splits = map[string]splitValues{}
		}
		seen := a.hints.splits[c.Name]
		a.hints.splits[strings.Clone(c.Name)] = splitValues{seen.training || isTraining, seen.heldOut || isHeldOut}
	}
}

// addCopy counts the augmented copies of an image, which Roboflow names ORIGINAL.rf.HASH.jpg.
func (h *rowHints) addCopy(name string) {
	original, _, isCopy := strings.Cut(name, ".rf.")
	if !isCopy {
		return
	}
	if h.firstCopy == nil {
		h.firstCopy = map[string]string{}
	}
	if first := h.firstCopy[original]; first == "" {
		h.firstCopy[strings.Clone(original)] = strings.Clone(name)
	} else if first != name {
		h.augmented++
	}
}

// expectsMedia reports whether a user's message has a field of images, or a tag at an end or at the start of a line, as after an
// instruction. A tag elsewhere may be a word, as in a question about HTML, and one that is closed is XML, unless it holds a file's name.
func expectsMedia(m chat.Message) bool {
	content := strings.TrimSpace(m.Content)
	isAtEdge := func(tag string) bool { return strings.HasPrefix(content, tag) || strings.HasSuffix(content, tag) }
	hasImages := func(f chat.Field) bool { return chat.IsImage(f.Name) && !chat.IsEmpty(gjson.Parse(f.JSON)) }
	element := ""
	if strings.Contains(content, "<img ") {
		element = imageref.HTMLImage.FindString(content)
	}
	hasTag := func(tag string) bool {
		inner, _, isClosed := strings.Cut(content, "</"+tag[1:])
		isXML := isClosed && !pixels.HasExtension(inner) && !videofile.HasExtension(inner)
		return !isXML && (isAtEdge(tag) || strings.Contains(content, "\n"+tag))
	}
	return m.Role == chat.User && (hasTag(chat.ImageTag) || hasTag(chat.VideoTag) || element != "" && isAtEdge(element) ||
		slices.ContainsFunc(m.Extra, hasImages))
}

// heldOutValues name a split, and hardly ever a subject, as "evaluation" may.
var heldOutValues = []string{"test", "dev", "val", "valid", "validation"}

func areTwoSentences(items []gjson.Result) bool {
	const minWords = 4
	return len(items) == 2 && !slices.ContainsFunc(items, func(v gjson.Result) bool { return len(strings.Fields(v.Str)) < minWords })
}

// reportHints stops at a training file whose hints hold for all of it, and at any file with empty cells of media.
func (r columnReport) reportHints(f file, a *columnAudit) {
	const minRows = 10
	if !r.settings.checksFiles() || a.rows < minRows {
		return
	}
	a.hints.media.blank.report(r.gateIfCommon(AllowUnusedData, a.hints.media.blank.rows, a.rows),
		"warning: a question about an image or a video is asked without one", text.Count(a.rows, "row"),
		"to correct that"+text.Remedies("fill in the empty cells", "remove those rows"))
	if f.validation || r.settings.Holdout == holdOutAll {
		return
	}
	r.reportMediaHints(a)
	if 10*a.hints.answerPairs >= 9*a.rows {
		r.gate(AllowUnusedData)(`warning: %s: column "output" seems to have a chosen and a rejected answer, which would be trained as one list%s`,
			f.path, text.Remedies("for DPO, use gofsdp init --prompt-column instruction --answer-column output.0 --rejected-column output.1",
				"to train the first, use --answer-column output.0"))
	}
	if 3*a.hints.augmented >= a.rows && r.settings.Holdout > 0 && len(r.settings.Validation) == 0 {
		r.gate(AllowLeakedRows)("warning: %s has augmented copies of its images, so copies of held-out images would be trained%s",
			f.name, text.Remedies("set data.validation to the export's split valid", "set data.holdout to 0"))
	}
	for _, column := range slices.Sorted(maps.Keys(a.hints.splits)) {
		if seen := a.hints.splits[column]; seen.training && seen.heldOut && !a.splits.isMixed() {
			r.gate(AllowLeakedRows)("warning: %s: column %.40q seems to name each row's split, and its test rows would be trained%s",
				f.path, column, text.Remedies(`give the splits in a column named "split", which leaves those out`))
			return
		}
	}
}
