package data

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/tidwall/gjson"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/data/boxes"
	"github.com/gofsdp/gofsdp/internal/data/chat"
	"github.com/gofsdp/gofsdp/internal/data/rowdecode"
)

// This file converts the boxes and points of rows from ImageSettings.Coordinates to the model's unit.

func (t *ImageTable) resizedSize(m Image) (width, height int) {
	p, _ := t.processor() // it has sized the image
	side := p.PatchSize * p.MergeSize
	return m.Columns * side, m.Rows * side
}

// modelExtent returns the extent of m in the model's unit.
func (t *ImageTable) modelExtent(m Image) boxes.Extent {
	width, height := t.resizedSize(m)
	if t.pixelBoxes {
		return boxes.ExtentOf(boxes.Pixels, width, height)
	}
	return boxes.ExtentOf(boxes.Thousandths, width, height)
}

// modelUnit names the unit of the model's coordinates on the first of images: thousandths, or a size in pixels such as 112x84.
func (t *ImageTable) modelUnit(images []Image) string {
	if len(images) == 0 {
		return ""
	} else if !t.pixelBoxes {
		return boxes.Thousandths
	}
	width, height := t.resizedSize(images[0])
	return fmt.Sprintf("%dx%d", width, height)
}

func (t *ImageTable) scaleFrom(unit string, m Image) boxes.Scale {
	return boxes.ExtentOf(unit, m.Width, m.Height).To(t.modelExtent(m))
}

// coordinatesCorrection is recorded if converted rows have numbers in other notations than Qwen's. Only a
// dataset whose text it changes gets another fingerprint.
const coordinatesCorrection = "coordinates are recognized by their notation and place, and not inside transcribed or typed text"

const qwenNotation = `{"point_2d": [x, y]} or {"bbox_2d": [x1, y1, x2, y2]}`

// messageText is a message's content, or the JSON of a field such as its calls or reasoning.
type messageText struct {
	field string // empty for the content
	text  *string
}

func messageTexts(m *chat.Message) []messageText {
	texts := []messageText{{text: &m.Content}}
	for i := range m.Extra {
		texts = append(texts, messageText{field: m.Extra[i].Name, text: &m.Extra[i].JSON})
	}
	return texts
}

// coordinateRules returns those of a row with images.
func (p *pass) coordinateRules(d *document) coordinateRules {
	if d.images == nil {
		return coordinateRules{}
	}
	return coordinateRules{examples: boxes.Find(p.Options.Instruction + "\n" + p.Options.Template.Prompt), convention: d.file.convention}
}

// conventionCorrection is recorded if a file's convention changes which numbers of a row are converted.
const conventionCorrection = "unnamed numbers are coordinates or text as the other answers of their file show"

// coordinateRules are what decides, beside a message itself, which of its numbers are converted.
type coordinateRules struct {
	examples   []boxes.Shape     // that the instruction or the prompt template spells out
	convention *boxes.Convention // of the row's file; nil without data.images.coordinates
}

// shapedText is a text with the coordinates that refer to an image, and the other numbers that could be such.
type shapedText struct {
	messageText
	coordinates, others []boxes.Shape
}

// shapedMessage is the result of coordinateRules.apply.
type shapedMessage struct {
	texts       []shapedText
	isCorrected bool   // see conventionCorrection
	ambiguous   string // an excerpt with numbers that may or may not be coordinates
}

// findShapes returns the shapes of all texts of a message, and the index of the text that each is in. A system prompt has only examples.
func findShapes(role string, texts []messageText, examples []boxes.Shape) (shapes []boxes.Shape, in []int) {
	for i, t := range texts {
		finder := boxes.Finder{Field: t.field}
		if role != chat.Assistant {
			finder.IsExample = func(s boxes.Shape) bool {
				return role == chat.System || slices.ContainsFunc(examples, s.Equal) || introducesExample((*t.text)[:s.Start()])
			}
		}
		for _, s := range finder.Find(*t.text) {
			shapes = append(shapes, s)
			in = append(in, i)
		}
	}
	return shapes, in
}

// apply sorts the numbers of a message. A pair in a prompt that no words announce is often the screen's size.
func (r coordinateRules) apply(m *chat.Message) (sorted shapedMessage) {
	texts := messageTexts(m)
	shapes, in := findShapes(m.Role, texts, r.examples)
	if m.Role == chat.Assistant && r.convention != nil {
		var i int
		if sorted.isCorrected, i = r.convention.Resolve(shapes); i >= 0 {
			sorted.ambiguous = shapes[i].Excerpt(*texts[in[i]].text)
		} else {
			sorted.ambiguous = boxes.BlockLayout(m.Content, shapes)
		}
	}
	for _, t := range texts {
		sorted.texts = append(sorted.texts, shapedText{messageText: t})
	}
	for i, s := range shapes {
		t := &sorted.texts[in[i]]
		isAnnounced := m.Role != chat.Assistant && s.IsPoint() && s.Notation == boxes.Prose && r.convention != nil
		sorted.isCorrected = sorted.isCorrected || isAnnounced
		if s.IsCoordinate() && (m.Role == chat.Assistant || !s.IsPoint() || s.Notation >= boxes.Named || isAnnounced) {
			t.coordinates = append(t.coordinates, s)
		} else {
			t.others = append(t.others, s)
		}
	}
	return sorted
}

// readConvention counts the notations in the answers of a file's first rows. Reading the file reports its errors.
func (p *pass) readConvention(f *file, l rowdecode.Layout) *boxes.Convention {
	const maxRows = 200_000
	c := new(boxes.Convention)
	in, err := f.contents().Open()
	if err != nil {
		return c
	}
	defer in.Close()
	probe := p.probe(in)
	n := 0
	for row, err := range limitChats(in.Rows(probe.allColumns())) {
		if n++; n > maxRows || p.poll() != nil {
			break
		}
		d := rowdecode.Document{Row: row}
		if err != nil || probe.Decode(&d, l) != nil {
			continue
		}
		for _, m := range d.Chat.Messages {
			if m.Role == chat.Assistant {
				shapes, _ := findShapes(m.Role, messageTexts(&m), nil)
				c.Add(shapes)
			}
		}
	}
	return c
}

// introducesExample reports whether the last line of a prompt's beginning announces an example of a format.
func introducesExample(before string) bool {
	const maxBytes = 200
	before = before[max(len(before)-maxBytes, 0):]
	line := strings.ToLower(before[strings.LastIndexByte(before, '\n')+1:])
	return strings.Contains(line, "e.g.") || strings.Contains(line, "for example") || strings.Contains(line, "example:")
}

// convertCoordinates rewrites an example, or both sides of a pair. A generated reply is in the model's unit already.
func (p *pass) convertCoordinates(d *document) error {
	unit := p.settings.Images.Coordinates
	if unit == "" || d.images == nil || d.GeneratedChat || d.Tokens != nil {
		return nil
	}
	rules, original := p.coordinateRules(d), d.Chat.Messages
	if err := p.convertChat(&d.Chat, unit, d.images, rules); err != nil {
		return err
	}
	isConverted := !slices.EqualFunc(original, d.Chat.Messages, func(a, b chat.Message) bool { return a.Content == b.Content })
	if isConverted && slices.ContainsFunc(original, func(m chat.Message) bool { return statesUnit(m, unit, d.images[0].Image) }) {
		p.audits[d.file.path].count(contradictedUnit)
	}
	if d.rejectedImages == nil {
		return nil
	}
	return p.convertChat(&d.Rejected.Chat, unit, d.rejectedImages, rules)
}

// yFirstName matches Gemini's name of a box, and names such as touch_yx.
var yFirstName = lazyregexp.New(`\b(?:box_2d|\w+_yx)\b`)

// otherAxisOrder matches a description such as [ymin, xmin, ymax, xmax], and the list of one axis, as in "x": [1, 2].
var otherAxisOrder = lazyregexp.New(`(?i)[\[(] *y_?(?:min|[01])?, *x_?(?:min|[01])?\b|"(?:\w+_)?[xy]s?": *\[`)

// statedUnit matches a request for fractions or percentages.
var statedUnit = lazyregexp.New(`(?i)\b(?:normali[sz]ed|scaled|relative)\b[^.\n]{0,40}?\b0(?:\.0)? ?(?:-|to|and|,) ?(?:1|1\.0|100)(?:$|[^\d.,]|[.,](?:$|\D))`)

// statesUnit reports whether a prompt names the unit of its row's coordinates, or the size in pixels of its image.
func statesUnit(m chat.Message, unit string, image Image) bool {
	if m.Role == chat.Assistant || unit == boxes.Thousandths {
		return false
	} else if unit == boxes.Pixels {
		return strings.Contains(m.Content, fmt.Sprintf(" %dx%d", image.Width, image.Height))
	}
	return statedUnit.MatchString(m.Content)
}

// convertChat needs one scale for all the images that a message may refer to: those up to it, or all if none has come yet.
func (p *pass) convertChat(c *chat.Conversation, unit string, images []rowImage, rules coordinateRules) error {
	t, first := p.images, images[0]
	scale := t.scaleFrom(unit, first.Image)
	different := slices.IndexFunc(images, func(m rowImage) bool { return t.scaleFrom(unit, m.Image) != scale })
	seen, order := 0, ""
	c.Messages = slices.Clone(c.Messages) // the sides of a pair may share them
	for i := range c.Messages {
		m := &c.Messages[i]
		m.Extra = slices.Clone(m.Extra)
		seen += m.Images()
		order = cmp.Or(order, otherAxisOrder.FindString(m.Content))
		sorted := rules.apply(m)
		if sorted.isCorrected || sorted.ambiguous != "" {
			p.Correct(conventionCorrection)
		}
		if sorted.ambiguous != "" {
			return fmt.Errorf("data.images.coordinates cannot tell whether to convert the numbers at %#q; if they are on the image, "+
				"write them as %s, and otherwise put them in double quotes, or the row in a source without that key", sorted.ambiguous, qwenNotation)
		}
		for _, content := range sorted.texts {
			shapes := content.coordinates
			if shapes != nil && different >= 0 && (seen == 0 || different < seen) {
				other := images[different]
				return fmt.Errorf("a box or point may be on %s (%dx%d) or on %s (%dx%d), so data.images.coordinates cannot convert it; give the row's images one size, or split the row",
					first.name, first.Width, first.Height, other.name, other.Width, other.Height)
			}
			if name := yFirstName.FindString(*content.text); shapes != nil && name != "" && scale[0] != scale[1] {
				p.Correct("coordinates with y before x make a row bad")
				return fmt.Errorf("%s usually has y before x, so data.images.coordinates cannot convert it; write it as %s", name, qwenNotation)
			}
			if shapes != nil && order != "" && scale[0] != scale[1] {
				p.Correct("coordinates in another order than x, y make a row bad")
				return fmt.Errorf("%#q shows that x and y do not alternate from x, so data.images.coordinates cannot convert them; write them as %s",
					order, qwenNotation)
			}
			*content.text = scale.Rewrite(*content.text, shapes)
		}
	}
	return nil
}

// addImageSizes gives q.Row the columns with which a reward converts coordinates, unless it has those names.
func (t *ImageTable) addImageSizes(q *Question) {
	original, resized := [][2]int{}, [][2]int{}
	for _, m := range q.Images {
		width, height := t.resizedSize(m)
		original = append(original, [2]int{m.Width, m.Height})
		resized = append(resized, [2]int{width, height})
	}
	add := func(column string, sizes [][2]int) {
		if !gjson.Get(q.Row, column).Exists() {
			q.Row = withMember(q.Row, column, sizes)
		}
	}
	add("image_sizes", original)
	add("resized_sizes", resized)
}

// withMember appends a member to a JSON object that has at least one, and keeps the text of the others.
func withMember(object, name string, sizes [][2]int) string {
	added, _ := json.Marshal(map[string][][2]int{name: sizes}) // cannot fail
	unclosed := strings.TrimSuffix(strings.TrimSpace(object), "}")
	return unclosed + "," + strings.TrimPrefix(string(added), "{")
}

// reportConversion says what convertCoordinates did to that many rows.
func (r columnReport) reportConversion(a boxAudit, total int) {
	unit, of := r.settings.Images.Coordinates, text.Count(total, "row")
	modelUnit, modelWidth := boxes.Thousandths, "1000"
	if r.images != nil && r.images.pixelBoxes {
		modelUnit, modelWidth = "pixels of the resized image", "resized_sizes[i][0][0]"
	}
	if a.rows > 0 {
		r.log("data: converted boxes and points from %s to %s in %d of %s; %d have none", unit, modelUnit, a.rows, of, total-a.rows)
	} else if !r.Unanswered {
		log := r.forNewRuns(r.settings).gateIfCommon(AllowWrongUnit, a.leftInPrompt.rows, max(total, 1))
		log("warning: data.images.coordinates has no effect, because none of %s has an image with a box or point; write them as in [x1, y1, x2, y2] or (x, y)", of)
	}
	a.inProse.report(r.log, "data: bare numbers in sentences are converted as coordinates", of, "if they are transcribed text, put that in double quotes")
	log := r.log
	if 2*a.leftUnderKey.rows > total && r.settings.checksOutcome() {
		log = r.gate(AllowWrongUnit)
	}
	a.leftUnderKey.report(log, "warning: numbers in an answer that fit its image are not converted", of,
		`if they are on the image, write them under a key such as "keypoints" or "polygon", or as `+qwenNotation)
	a.leftInAnswer.report(r.log, "warning: numbers in an answer that could be coordinates are not converted", of,
		"if they are on the image, write them as "+qwenNotation)
	a.leftInText.report(r.log, "warning: numbers inside transcribed, quoted or typed text are not converted", of,
		"if they are on the image, write them outside that text, as "+qwenNotation)
	a.leftInPrompt.report(r.log, "warning: examples and unclear numbers in a prompt are not converted", of,
		"if they are on the image, write them in a row's user message as "+qwenNotation)
	if r.TrainsOnPrompts && !r.settings.BuiltinRewards && unit != modelUnit {
		rowWidth := map[string]string{boxes.Pixels: " * image_sizes[i][0][0]", boxes.Thousandths: " * 1000", boxes.Percent: " * 100"}[unit]
		r.log("warning: Python rewards see two units: replies are in %s, but the row's columns stay in %s; convert an x of completion i with x%s / %s, and a y likewise. "+
			"The arguments image_sizes and resized_sizes have the [width, height] of each image; verl's extra_info and EasyR1's reward_input have those of one completion", modelUnit, unit, rowWidth, modelWidth)
	}
}
