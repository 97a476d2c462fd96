package data

import (
	"bytes"
	"cmp"
	"math"
	"path/filepath"
	"slices"
	"strings"

	"github.com/tidwall/gjson"

	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/data/boxes"
	"github.com/gofsdp/gofsdp/internal/data/chat"
	"github.com/gofsdp/gofsdp/internal/data/imageref"
	"github.com/gofsdp/gofsdp/internal/data/pixels"
)

// mediaHints finds the valid rows in which the model would not see what their answers are about.
type mediaHints struct {
	lastQuestion string // of the latest row with media
	blank        tally  // rows that ask the same without any

	lastPDF, pdfQuestion string
	unreadPDF            tally // rows that ask the previous row's question about another PDF file
	answerLists          tally // rows whose reply is all of a column "answers"

	gifs, openedGIFs int
	animated         tally // among the opened GIFs

	otherRate   tally // time spans on frames whose row gives another rate
	interleaved tally // videos whose frames are of several series
}

// maxOpenedGIFs bounds the files of one data file that are read again.
const maxOpenedGIFs = 32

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
	if answers := cells.Get("answers"); answers.Get("1").Type == gjson.String && gjson.Get(d.Answer(), "1").Str == answers.Get("1").Str &&
		strings.HasPrefix(d.Answer(), "[") {
		h.answerLists.add(d.Row)
	}
	switch m := d.images[0]; {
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

// addPDF needs equal questions, because a PDF file may also be just the source of a question that stands alone.
func (h *mediaHints) addPDF(cells chat.Columns, isRead func(column string) bool, question string, d *document) {
	i := slices.IndexFunc(cells, func(c chat.Column) bool { return strings.HasSuffix(c.Value.Str, ".pdf") && !isRead(c.Name) })
	if i < 0 || question == "" {
		return
	}
	if question == h.pdfQuestion && cells[i].Value.Str != h.lastPDF {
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
	report(h.blank, "a question about an image or a video is asked without one", "fill in the empty cells", "remove those rows")
	report(h.otherRate, "a column gives another frame rate than the one at which the frames are timed",
		"set data.videos.fps to the rate of the frames", `give each video as an object, such as {"video": "frames/a", "sample_fps": 1}`)
	report(h.interleaved, "frames with different names, such as img_1 and flow_1, are read as one video",
		"keep one series in each folder", "list the frames of one series")
	report(h.unreadPDF, "one question is asked about different PDF files, which are not read,",
		"convert their pages to images, and name those in the rows", "put their text in the prompts")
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
