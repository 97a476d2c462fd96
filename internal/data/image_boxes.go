package data

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/data/boxes"
	"github.com/gofsdp/gofsdp/internal/data/chat"
)

// minRoundedIoU is the overlap that a box in pixels must keep when its image's sides are rounded to whole tokens.
const minRoundedIoU = 0.7

// boxAudit finds the rows whose boxes or points do not suit the model's coordinates.
type boxAudit struct {
	rows      int // with coordinates, not counting a doubtful pair unless it is converted
	outside   tally
	malformed tally

	fractions tally
	resized   tally // without data.images.coordinates
	percent   tally // likewise
	misfit    tally // pixels of another size of the image, which the row states

	// Without that key, for a model that counts thousandths: rows that fit only pixels or fit them by little chance,
	// and rows that do not fit pixels.
	inPixels  tally
	notPixels int
	keyed     tally // like inPixels, for answers such as {"cat": [1, 2, 3, 4]}

	otherSize tally // generated replies in another unit, or in pixels of another size of the image

	// With that key: what is converted on little evidence, and what is left.
	inProse, leftInAnswer, leftInText, leftInPrompt tally
	leftUnderKey                                    tally // lists of pairs in an answer that fit its image
}

func (a *boxAudit) merge(other boxAudit) {
	a.rows += other.rows
	a.outside.merge(other.outside)
	a.malformed.merge(other.malformed)
	a.fractions.merge(other.fractions)
	a.resized.merge(other.resized)
	a.percent.merge(other.percent)
	a.misfit.merge(other.misfit)
	a.inPixels.merge(other.inPixels)
	a.notPixels += other.notPixels
	a.keyed.merge(other.keyed)
	a.leftUnderKey.merge(other.leftUnderKey)
	a.otherSize.merge(other.otherSize)
	a.inProse.merge(other.inProse)
	a.leftInAnswer.merge(other.leftInAnswer)
	a.leftInText.merge(other.leftInText)
	a.leftInPrompt.merge(other.leftInPrompt)
}

// noteShape counts a row once, with the first shape that it has.
func (f *tally) noteShape(d *document, t shapedText, s boxes.Shape) {
	if f.rows == 0 {
		*f = tally{1, fmt.Sprintf("%#q in %s", s.Excerpt(*t.text), d.Row.Where())}
	}
}

// addMessages returns the coordinates of a row, and notes the numbers that deserve a message. Without a unit,
// a pair in a sentence counts too. onlyQwen is false if any numbers are in another notation than Qwen's.
func (a *boxAudit) addMessages(unit string, d *document, rules coordinateRules) (found []boxes.Shape, onlyQwen bool) {
	messages := d.Chat.Messages
	if d.Rejected != nil && unit != "" {
		messages = slices.Concat(messages, d.Rejected.Chat.Messages)
	}
	var row boxAudit
	onlyQwen = true
	for i, m := range messages {
		for _, text := range rules.apply(&m).texts {
			coordinates, others := text.coordinates, text.others
			if i < len(d.Chat.Messages) { // a rejected box may be wrong on purpose
				found = append(found, coordinates...)
			}
			for _, s := range coordinates {
				onlyQwen = onlyQwen && s.Notation == boxes.Qwen
				if s.Notation == boxes.Prose {
					row.inProse.noteShape(d, text, s)
				}
			}
			if m.Role == chat.Assistant && coordinates == nil && areKeyedPixels(d, others) {
				row.keyed.noteShape(d, text, others[0])
			}
			for _, s := range others {
				onlyQwen = false
				switch {
				case m.Role != chat.Assistant:
					row.leftInPrompt.noteShape(d, text, s)
				case s.Notation == boxes.InText:
					row.leftInText.noteShape(d, text, s)
				case unit == "" && s.Notation == boxes.Possible && !s.Doubtful:
					found = append(found, s)
				case s.IsKeyed() && unit != "" && largestExtent(unit, d).Outside([]boxes.Shape{s}) == 0:
					row.leftUnderKey.noteShape(d, text, s)
				default:
					row.leftInAnswer.noteShape(d, text, s)
				}
			}
		}
	}
	a.merge(row)
	return found, onlyQwen
}

// add checks a row whose images are in t, before any conversion from unit. It reports whether coordinatesCorrection applies.
func (a *boxAudit) add(t *ImageTable, unit string, cells chat.Columns, d *document, rules coordinateRules) (isCorrected bool) {
	if d.images == nil || d.Tokens != nil {
		return false
	} else if d.GeneratedChat {
		a.addGenerated(t, cells, d)
		return false
	}
	found, onlyQwen := a.addMessages(unit, d, rules)
	if found == nil && unit == "" && d.Answer() == "" {
		found = columnCoordinates(cells)
	}
	if slices.ContainsFunc(d.images, isVideo) { // a bare pair is a time span
		found = slices.DeleteFunc(found, func(s boxes.Shape) bool { return s.IsPoint() && s.Notation < boxes.Named })
	}
	if unit == "" && isPlaceOnEarth(d, found) {
		a.rows++ // so that a few places with fewer decimals are a minority
	} else if len(found) > 0 {
		a.addShapes(t, unit, d, found)
		a.checkStatedSize(t, unit, cells, d, found)
	}
	return unit != "" && !onlyQwen
}

var resizedSides = [2]lazyregexp.Regexp{lazyregexp.New(`"resized_width": ?(\d+)`), lazyregexp.New(`"resized_height": ?(\d+)`)}

var statedMaxPixels = lazyregexp.New(`"max_pixels": ?(\d+)`)

// checkStatedSize finds coordinates in pixels of a size that the row states, but that its image does not have. The
// file may be a smaller copy, or turned by its EXIF orientation.
func (a *boxAudit) checkStatedSize(t *ImageTable, unit string, cells chat.Columns, d *document, found []boxes.Shape) {
	if unit != boxes.Pixels && (unit != "" || !t.pixelBoxes) || len(d.images) != 1 || isVideo(d.images[0]) {
		return
	}
	var stated boxes.Extent
	for i, side := range []string{"width", "height"} {
		stated[i] = cmp.Or(cells.Get("image_"+side).Float(), cells.Get(side).Float())
		if unit == "" && len(d.Chat.Ignored) > 0 { // as the keys of an image part are
			if m := resizedSides[i].FindStringSubmatch(d.Row.JSON()); m != nil {
				stated[i], _ = strconv.ParseFloat(m[1], 64) // it has only digits
			}
		}
	}
	differs := func(e boxes.Extent) bool {
		const tolerance = 0.05
		return max(math.Abs(stated[0]/e[0]-1), math.Abs(stated[1]/e[1]-1)) > tolerance
	}
	m := d.images[0].Image
	if unit == "" && len(d.Chat.Ignored) > 0 {
		if match := statedMaxPixels.FindStringSubmatch(d.Row.JSON()); match != nil {
			limit, _ := strconv.ParseFloat(match[1], 64) // it has only digits
			if seen := t.modelExtent(m); limit < seen[0]*seen[1] {
				scale := math.Sqrt(limit / float64(m.Width*m.Height))
				stated = boxes.Extent{math.Round(scale * float64(m.Width)), math.Round(scale * float64(m.Height))}
			}
		}
	}
	if min(stated[0], stated[1]) > 0 && stated.Outside(found) == 0 &&
		differs(boxes.ExtentOf(boxes.Pixels, m.Width, m.Height)) && (unit != "" || differs(t.modelExtent(m))) {
		a.misfit.merge(tally{1, fmt.Sprintf("%gx%g for %dx%d in %s", stated[0], stated[1], m.Width, m.Height, d.Row.Where())})
	}
}

// arePercent reports whether shapes in Qwen's or Molmo's notation stay below 100 on an image that is much larger.
func arePercent(d *document, shapes []boxes.Shape) bool {
	const minSide = 200
	size := largestExtent(boxes.Pixels, d)
	isOnImage := strings.Contains(d.Answer(), "<point") || // other x and y may be a chart's values
		slices.ContainsFunc(shapes, func(s boxes.Shape) bool { return s.Notation == boxes.Qwen })
	return isOnImage && min(size[0], size[1]) >= minSide && boxes.ExtentOf(boxes.Percent, 0, 0).Outside(shapes) == 0 &&
		!boxes.AreFractions(shapes)
}

// addGenerated checks the reply of generate --input, whose coordinates are in the unit of the model that wrote it.
func (a *boxAudit) addGenerated(t *ImageTable, cells chat.Columns, d *document) {
	unit, want := cells.Get("coordinates").Str, t.modelUnit([]Image{d.images[0].Image})
	size := chat.EmbeddedJSON(cells.Get("row")).Get("resized_sizes.0").Array()
	if unit == "" && len(size) == 2 && t.pixelBoxes { // earlier releases wrote only this
		unit = fmt.Sprintf("%vx%v", size[0], size[1])
	}
	if unit != "" && unit != want && slices.ContainsFunc(boxes.Find(d.Text), boxes.Shape.IsCoordinate) {
		a.otherSize.merge(tally{1, fmt.Sprintf("%.20s instead of %s in %s", unit, want, d.Row.Where())})
	}
}

// largestExtent returns the extent that covers all images of a row.
func largestExtent(unit string, d *document) (size boxes.Extent) {
	for _, m := range d.images {
		e := boxes.ExtentOf(unit, m.Width, m.Height)
		size = boxes.Extent{max(size[0], e[0]), max(size[1], e[1])}
	}
	return size
}

// fitOnlyPixels reports whether shapes fit the pixels of a row's images, and would hardly do so as thousandths.
func fitOnlyPixels(d *document, shapes []boxes.Shape) bool {
	size := largestExtent(boxes.Pixels, d)
	isSmall := min(size[0], size[1]) <= boxes.Range/2 // so that thousandths would often lie outside it
	exceedRange := boxes.Extent{boxes.Range, boxes.Range}.Outside(shapes) != 0
	return size.Outside(shapes) == 0 && !boxes.AreFractions(shapes) && (isSmall || exceedRange)
}

// areKeyedPixels reports whether an answer seems to have a box or several points in pixels, under their labels.
func areKeyedPixels(d *document, shapes []boxes.Shape) bool {
	if !boxes.AreKeyed(shapes) || slices.ContainsFunc(d.images, isVideo) {
		return false
	}
	b, _ := shapes[0].Box()
	return (b.Area() > 0 || shapes[0].IsPoint() && len(shapes) > 1) && fitOnlyPixels(d, shapes)
}

// areCounts reports whether unnamed numbers, such as [2, 3, 1, 1], are too small to mark anything on a row's images.
func areCounts(d *document, shapes []boxes.Shape) bool {
	const cornerShare = 0.05
	size := largestExtent(boxes.Pixels, d)
	corner := boxes.Extent{cornerShare * size[0], cornerShare * size[1]}
	return corner.Outside(shapes) == 0 && !slices.ContainsFunc(shapes, func(s boxes.Shape) bool { return s.Notation >= boxes.Named })
}

// isPlaceOnEarth reports whether a row's only point is a latitude and a longitude. Its image must be so large
// that most rows of a dataset in pixels would have points beyond that range.
func isPlaceOnEarth(d *document, shapes []boxes.Shape) bool {
	const minArea = 2 * 180 * 180
	size := largestExtent(boxes.Pixels, d)
	return len(shapes) == 1 && shapes[0].MayBeDegrees() && size[0]*size[1] >= minArea && !arePercent(d, shapes)
}

// checkPixels counts the evidence that coordinates which a model takes as thousandths are pixels.
func (a *boxAudit) checkPixels(d *document, found []boxes.Shape) {
	switch {
	case largestExtent(boxes.Pixels, d).Outside(found) != 0:
		a.notPixels++
	case !slices.ContainsFunc(found, func(s boxes.Shape) bool { return s.Notation >= boxes.Named || !s.IsPoint() }):
	case areCounts(d, found):
	case fitOnlyPixels(d, found):
		a.inPixels.add(d.Row)
	}
}

func (a *boxAudit) addShapes(t *ImageTable, unit string, d *document, found []boxes.Shape) {
	if unit != "" || slices.ContainsFunc(found, func(s boxes.Shape) bool { return !s.Doubtful }) {
		a.rows++
	}
	for _, s := range found {
		if b, isBox := s.Box(); isBox && b.Area() == 0 && (unit != "" || s.Notation >= boxes.Named) {
			a.malformed.add(d.Row)
			break
		}
	}
	a.checkUnit(t, unit, d, found)
	if unit == "" && arePercent(d, found) {
		a.percent.add(d.Row)
	}
	if unit == "" && !t.pixelBoxes && !slices.ContainsFunc(d.images, isVideo) {
		a.checkPixels(d, found)
	}
}

// columnCoordinates returns the coordinates that a reward may read from a row without an answer.
func columnCoordinates(cells chat.Columns) (found []boxes.Shape) {
	const maxBytes = 16 << 10 // a larger value is probably an image
	for _, c := range cells {
		value := c.Value.String()
		least := boxes.Named
		if strings.Contains(c.Name, "box") || strings.Contains(c.Name, "point") {
			least = boxes.Possible
		} else if len(value) > maxBytes {
			continue
		}
		found = append(found, slices.DeleteFunc(boxes.Find(value), func(s boxes.Shape) bool { return s.Notation < least })...)
	}
	return found
}

// checkUnit compares coordinates with a row's images. They may belong to any of them.
func (a *boxAudit) checkUnit(t *ImageTable, unit string, d *document, found []boxes.Shape) {
	var limit boxes.Extent
	include := func(e boxes.Extent) { limit = boxes.Extent{max(limit[0], e[0]), max(limit[1], e[1])} }
	for _, m := range d.images {
		if unit == "" {
			include(t.modelExtent(m.Image))
		}
		if unit != "" || t.pixelBoxes { // a box at the edge of the original is not outside
			include(boxes.ExtentOf(unit, m.Width, m.Height))
		}
	}
	if x := limit.Outside(found); x != 0 {
		size := ""
		if unit == boxes.Pixels || unit == "" && t.pixelBoxes {
			size = fmt.Sprintf(" for a size of %gx%g", limit[0], limit[1])
		}
		a.outside.merge(tally{1, fmt.Sprintf("%g%s in %s", x, size, d.Row.Where())})
	}
	if unit != boxes.Fractions && boxes.AreFractions(found) {
		a.fractions.add(d.Row)
		return
	}
	for _, m := range d.images {
		if unit == "" && t.pixelBoxes && t.displaces(m.Image, found) {
			width, height := t.resizedSize(m.Image)
			a.resized.merge(tally{1, fmt.Sprintf("from %dx%d to %dx%d in %s", m.Width, m.Height, width, height, d.Row.Where())})
			return
		}
	}
}

// displaces reports whether resizing m moves its content away from shapes in the original's pixels.
func (t *ImageTable) displaces(m Image, shapes []boxes.Shape) bool {
	p, _ := t.processor() // it has sized the image
	if rows, columns := p.UnscaledGrid(m.Width, m.Height); rows != m.Rows || columns != m.Columns {
		return true
	}
	rounding := t.scaleFrom(boxes.Pixels, m)
	return slices.ContainsFunc(shapes, func(s boxes.Shape) bool {
		b, _ := s.Box()
		return b.Area() > 0 && boxes.IoU(b, rounding.Apply(b)) < minRoundedIoU
	})
}

// reportCoordinates logs the findings among that many rows.
func (r columnReport) reportCoordinates(a boxAudit, total int) {
	const set = "--set data.images.coordinates="
	unit, of := r.settings.Images.Coordinates, text.Count(total, "row")
	if unit != "" && total > 0 {
		r.reportConversion(a, total)
	}
	const minRows, pixelsPerOther = 10, 20
	strict := r.forNewRuns(r.settings)
	if unit == "" && 10*a.keyed.rows >= 9*total && r.images != nil && !r.images.pixelBoxes { // a few may be a chart's values
		a.inPixels = a.keyed
	}
	if a.percent.rows >= minRows && 10*a.percent.rows >= 9*a.rows {
		a.percent.report(strict.gate(AllowWrongUnit), "warning: all boxes and points are between 0 and 100", of,
			"if those are percent of the image's sides, convert them with "+set+boxes.Percent)
		a.inPixels, a.resized = tally{}, tally{} // their advice would be wrong
	}
	if n := a.inPixels.rows; n >= minRows && 10*n >= total && n >= pixelsPerOther*a.notPixels {
		a.inPixels.report(strict.gate(AllowWrongUnit), "warning: this model counts from 0 to 1000, but boxes or points fit the image's pixels", of,
			"name their unit"+text.Remedies("for pixels, "+set+boxes.Pixels, "for 0 to 1000, "+set+boxes.Thousandths))
	}
	a.otherSize.report(strict.gateIfCommon(AllowWrongUnit, a.otherSize.rows, total),
		"warning: boxes were generated in another unit or for another image size", of,
		"generate them with a model of this family, and give it the same data.images.max_tokens")
	if a.rows == 0 {
		return
	}
	warn := func(f tally, fault, advice string) { f.report(r.log, "warning: "+fault, of, advice) }
	// A unit that most rows do not fit makes their coordinates useless.
	checkUnit := func(f tally, fault, advice string) {
		log := r.log
		if 2*f.rows > a.rows {
			log = r.gate(AllowWrongUnit)
		}
		f.report(log, "warning: "+fault, of, advice)
	}
	checkCorners := checkUnit
	if !r.settings.checksOutcome() {
		checkCorners = warn
	}
	checkCorners(a.malformed, "a box has no area, so that no reply can match it,", "write its top left and bottom right corner, and not its width and height")
	checkUnit(a.fractions, "all boxes and points are between 0 and 1",
		"if those are fractions of the image's sides, convert them with "+set+boxes.Fractions)
	checkCorners(a.misfit, "a row states another size than its image has, so that its boxes or points miss",
		"to correct that"+text.Remedies("use the images that were annotated, without an EXIF orientation",
			"for a part's max_pixels, set data.images.max_tokens to that number divided by 784, and allow "+AllowWrongUnit,
			"divide the coordinates by the stated size, and "+set+boxes.Fractions))
	// The model never sees the original's size, so it could not learn these.
	checkUnit(a.resized, "this model's boxes and points are pixels of the resized image, and resizing moves them",
		"unless they are already for that size or are no coordinates, name their unit"+text.Remedies("for the original's pixels, "+set+boxes.Pixels, "for 0 to 1000, "+set+boxes.Thousandths))
	switch {
	case unit != "":
		checkUnit(a.outside, "a box or point is outside its image",
			"check that data.images.coordinates ("+unit+") is their unit, and that x comes before y")
	case r.images.pixelBoxes:
		warn(a.outside, "a box or point is outside its image", "this model counts pixels, so if those are from 0 to 1000, convert them with "+set+boxes.Thousandths)
	default:
		warn(a.outside, "a box or point is outside Qwen's range of 0 to 1000", "if those are pixels, convert them with "+set+boxes.Pixels)
	}
}
