package data

import (
	"bytes"
	"cmp"
	"math"
	"path/filepath"
	"slices"
	"strings"

	"github.com/tidwall/gjson"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/data/boxes"
	"github.com/gofsdp/gofsdp/internal/data/chat"
	"github.com/gofsdp/gofsdp/internal/data/columns"
	"github.com/gofsdp/gofsdp/internal/data/imageref"
	"github.com/gofsdp/gofsdp/internal/data/pixels"
)

// mediaHints finds the valid rows in which the model would not see what their answers are about.
type mediaHints struct {
	lastQuestion string // of the latest row with media
	blank        tally  // rows that ask the same without any

	lastPDF, pdfQuestion string
	unreadPDF            tally // see addPDF
	answerLists          tally // rows whose reply is all of a column "answers"

	gifs, openedGIFs int
	animated         tally // among the opened GIFs

	tiffs, transparent fileSample
	placeholders       tally // rows whose text has a tag that another column is meant to fill in

	otherRate   tally // time spans on frames whose row gives another rate
	interleaved tally // videos whose frames are of several series
}

// These bound the images of one data file that are read again, and those that are decoded again.
const maxOpenedGIFs, maxOpenedTIFFs, maxDecodedImages = 32, 32, 6

// fileSample tests the first images of one format.
type fileSample struct {
	last   string
	opened int
	found  tally
}

func (s *fileSample) add(d *document, limit int, test func(file []byte) bool) {
	if path := d.images[0].Path; s.opened < limit && path != s.last {
		s.last = path
		s.opened++
		if content, err := pixels.ReadFile(path); err == nil && test(content) { // decoding reports the error
			s.found.add(d.Row)
		}
	}
}

var placeholder = lazyregexp.New(`<[a-z]\w{0,15}>`)

// hasPlaceholder reports whether a chat has a tag such as <s0> that is a key in an unread column, or an unclosed <region>.
func hasPlaceholder(cells chat.Columns, isRead func(column string) bool, d *document) bool {
	for _, m := range d.Chat.Messages {
		for _, tag := range placeholder.FindAllString(m.Content, -1) {
			fillsIn := func(c chat.Column) bool {
				v := columns.Parse(c.Value)
				return !isRead(c.Name) && (v.IsObject() || v.IsArray()) && (strings.HasPrefix(tag, "<region") || hasKey(v, tag))
			}
			if !strings.Contains(m.Content, "</"+tag[1:]) && slices.ContainsFunc(cells, fillsIn) {
				return true
			}
		}
	}
	return false
}

// hasKey reports whether an object in v has the key, at any depth.
func hasKey(v gjson.Result, key string) bool {
	for name, value := range v.ForEach {
		if name.Str == key || value.Type == gjson.JSON && hasKey(value, key) {
			return true
		}
	}
	return false
}

func (h *mediaHints) add(cells chat.Columns, isRead func(column string) bool, d *document) {
	question := onlyQuestion(d)
	if d.images == nil {
		if question != "" && question == h.lastQuestion {
			h.blank.add(d.Row)
		}
		h.addPDF(cells, isRead, question, d)
		return
	}
	if question != "" && question != h.lastQuestion {
		h.lastQuestion = strings.Clone(question)
	}
	second := columns.Parse(cells.Get("answers")).Get("1")
	if second.Type == gjson.String && gjson.Get(d.Answer(), "1").Str == second.Str && strings.HasPrefix(d.Answer(), "[") {
		h.answerLists.add(d.Row)
	}
	if hasPlaceholder(cells, isRead, d) {
		h.placeholders.add(d.Row)
	}
	extension := strings.ToLower(filepath.Ext(d.images[0].Path))
	switch m := d.images[0]; {
	case m.Video == nil && (extension == ".tif" || extension == ".tiff"):
		h.tiffs.add(d, maxOpenedTIFFs, pixels.HasSeveralPages)
	case m.Video == nil && (extension == ".png" || extension == ".webp"):
		h.transparent.add(d, maxDecodedImages, pixels.IsInvisible)
	case m.Video == nil && imageref.IsGIF(m.Path):
		h.gifs++
		if h.openedGIFs < maxOpenedGIFs {
			h.openedGIFs++
			if isAnimatedGIF(m.Path) {
				h.animated.add(d.Row)
			}
		}
	case m.Video != nil && m.Video.Frames != nil:
		if statesOtherRate(cells, isRead, m.Video.Rate) && len(boxes.Spans(d.Answer())) > 0 {
			h.otherRate.add(d.Row)
		}
		if hasSeveralSeries(m.Video.Frames) {
			h.interleaved.add(d.Row)
		}
	}
}

// onlyQuestion returns the text of a chat's user message, or "" if it has several.
func onlyQuestion(d *document) (question string) {
	for _, m := range d.Chat.Messages {
		if m.Role == chat.User && question != "" {
			return ""
		} else if m.Role == chat.User {
			question = strings.TrimSpace(m.Text())
		}
	}
	return question
}

var mentionsDocument = lazyregexp.New(`(?i)\b(this|the|attached) (attached )?(document|file|pdf|paper|report|invoice|receipt|form|page)\b`)

// addPDF needs equal questions, or a short one that refers to an existing file. A PDF file may also be just the source of a
// question that stands alone, and a long question may quote the file.
func (h *mediaHints) addPDF(cells chat.Columns, isRead func(column string) bool, question string, d *document) {
	i := slices.IndexFunc(cells, func(c chat.Column) bool { return strings.HasSuffix(c.Value.Str, ".pdf") && !isRead(c.Name) })
	if i < 0 || question == "" {
		return
	}
	const maxQuestionBytes = 500
	name := cells[i].Value.Str
	if !filepath.IsAbs(name) && d.file != nil {
		name = filepath.Join(filepath.Dir(d.file.path), name)
	}
	if question == h.pdfQuestion && cells[i].Value.Str != h.lastPDF ||
		len(question) <= maxQuestionBytes && mentionsDocument.MatchString(question) && isRegularFile(name) {
		h.unreadPDF.add(d.Row)
	}
	h.lastPDF, h.pdfQuestion = strings.Clone(cells[i].Value.Str), strings.Clone(question)
}

// isAnimatedGIF counts the graphic control extensions, of which each frame of an animation has one.
func isAnimatedGIF(path string) bool {
	content, _ := pixels.ReadFile(path) // decoding reports the error
	return bytes.Count(content, []byte("\x00\x21\xf9\x04")) > 1
}

func statesOtherRate(cells chat.Columns, isRead func(column string) bool, rate float64) bool {
	const tolerance = 0.05
	return slices.ContainsFunc(cells, func(c chat.Column) bool {
		isRate := slices.Contains(chat.NameWords(c.Name), "fps") || c.Name == "frame_rate"
		return isRate && !isRead(c.Name) && c.Value.Float() > 0 && math.Abs(c.Value.Float()/rate-1) > tolerance
	})
}

// hasSeveralSeries reports whether frames have names such as img_1, img_2, flow_1 and flow_2.
func hasSeveralSeries(frames []Image) bool {
	counts, series := map[string]int{}, 0
	for _, frame := range frames {
		name := filepath.Base(frame.Path)
		stem := strings.TrimSuffix(name, filepath.Ext(name))
		if prefix := strings.TrimRight(stem, digits); prefix != stem && !strings.ContainsAny(prefix, digits) {
			if counts[prefix]++; counts[prefix] == 2 {
				series++
			}
		}
	}
	return series > 1
}

// reportMediaHints stops at a training file in which many rows have a hint.
func (r columnReport) reportMediaHints(a *columnAudit) {
	h, total := a.hints.media, a.rows
	of := text.Count(total, "row")
	report := func(t tally, fault string, remedies ...string) {
		t.report(r.gateIfCommon(AllowUnusedData, t.rows, total), "warning: "+fault, of, "to correct that"+text.Remedies(remedies...))
	}
	report(h.otherRate, "a column gives another frame rate than the one at which the frames are timed",
		"set data.videos.fps to the rate of the frames", `give each video as an object, such as {"video": "frames/a", "sample_fps": 1}`)
	report(h.interleaved, "frames with different names, such as img_1 and flow_1, are read as one video",
		"keep one series in each folder", "list the frames of one series")
	report(h.unreadPDF, "a question seems to be about a PDF file, which is not read,",
		"convert their pages to images, and name those in the rows", "put their text in the prompts")
	report(h.placeholders, "a tag such as <s0> or <region> stands for a value in another column, but stays text",
		"write the times or the coordinates in the text", "fill them in with data.template")
	reportFiles := func(s fileSample, least int, fault, remedy string) {
		log := r.log
		if s.found.rows >= least {
			log = r.gate(AllowUnusedData)
		}
		s.found.report(log, "warning: "+fault, "the first "+text.Count(s.opened, "file"), remedy)
	}
	reportFiles(h.tiffs, (h.tiffs.opened+9)/10, "only the first page of a TIFF image with several is read",
		"name each page in the row, after splitting the file with ImageMagick: magick FILE NEW-%d.png")
	reportFiles(h.transparent, h.transparent.opened/2+1, "an image is blank, because it is white on a transparent background,",
		"give it a dark background with ImageMagick: magick FILE -background black -flatten NEW.png")
	if !r.settings.promptsOnly() { // a reward may accept any item
		report(h.answerLists, `the reply is the whole list in column "answers"`,
			"train its first item, with gofsdp init --answer-column answers.0 --set train.task.aliases=true",
			"put the answer to train in a column of its own")
	}
	if 2*h.animated.rows > h.openedGIFs && 2*h.gifs > total {
		r.gate(AllowUnusedData)("warning: most images are animated GIFs, of which only the first frame is read; "+
			"to read them as videos, --set data.images.column= --set data.videos.column=%s", text.ShellJoin(cmp.Or(a.imageColumn, "COLUMN")))
	}
}
