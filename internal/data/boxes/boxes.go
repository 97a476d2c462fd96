// Package boxes finds bounding boxes and points in text, converts their units, and matches them by overlap.
// Find is the one parser behind warnings, conversion, scores and the report's pictures.
package boxes

import (
	"cmp"
	"encoding/json"
	"errors"
	"io"
	"math"
	"slices"
	"strings"

	"github.com/tidwall/gjson"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
)

// Range is the coordinate of an image's right and bottom edges, whatever its size, unless a model counts pixels.
const Range = 1000

// Box has its top left and bottom right corner. A malformed one has no area.
type Box struct {
	Label          string
	X1, Y1, X2, Y2 float64
	// Assumed is set for four numbers that are not in one of Qwen's notations, and so may be something else.
	Assumed bool
}

// Point is a position, such as that of a click.
type Point struct {
	Label string
	X, Y  float64
}

// Area is 0 if the corners are out of order.
func (b Box) Area() float64 { return max(b.X2-b.X1, 0) * max(b.Y2-b.Y1, 0) }

// Contains reports whether p is inside b or on its edge. A malformed box contains nothing.
func (b Box) Contains(p Point) bool {
	return b.Area() > 0 && b.X1 <= p.X && p.X <= b.X2 && b.Y1 <= p.Y && p.Y <= b.Y2
}

// Center returns the middle of b.
func (b Box) Center() Point { return Point{b.Label, (b.X1 + b.X2) / 2, (b.Y1 + b.Y2) / 2} }

// IoU returns the intersection of two boxes over their union.
func IoU(a, b Box) float64 {
	common := Box{X1: max(a.X1, b.X1), Y1: max(a.Y1, b.Y1), X2: min(a.X2, b.X2), Y2: min(a.Y2, b.Y2)}.Area()
	if iou := common / (a.Area() + b.Area() - common); !math.IsNaN(iou) {
		return iou
	}
	return 0
}

// Parse returns the labelled boxes and points of an answer without reasoning. Bare numbers count only if the
// answer has no clearer coordinates. JSON that is cut off has none.
func Parse(text string) ([]Box, []Point) { return Classes(nil).Parse(text) }

// Parse is the function Parse for an answer whose prose may name the classes.
func (c Classes) Parse(text string) (boxes []Box, points []Point) {
	shapes, labels := labelledShapes(text)
	if len(c) > 0 && shapes != nil {
		c.relabel(text, shapes, labels)
	}
	for i, s := range shapes {
		if s.IsPoint() {
			points = append(points, Point{labels[i], s.numbers[0].value, s.numbers[1].value})
		} else if b, isBox := s.Box(); isBox {
			b.Label = labels[i]
			boxes = append(boxes, b)
		}
	}
	return boxes, points
}

// labelledShapes returns the shapes that Parse reads, and the label that each has in JSON or in tags, or as its name.
func labelledShapes(text string) (shapes []Shape, labels []string) {
	shapes = Find(text)
	least := Possible
	if slices.ContainsFunc(shapes, func(s Shape) bool { return s.Notation >= Named }) {
		least = Named
	} else if slices.ContainsFunc(shapes, Shape.IsCoordinate) {
		least = Prose
	} else if AreKeyed(shapes) && !shapes[0].IsPoint() {
		least = Unknown
	}
	shapes = slices.DeleteFunc(shapes, func(s Shape) bool { return s.Notation < least })
	if len(shapes) == 0 {
		return nil, nil
	}
	shapes = joinCorners(shapes)
	starts := make([]int, len(shapes))
	for i, s := range shapes {
		starts[i] = s.Start()
	}
	labels, isCutOff := findLabels(text, starts)
	if isCutOff {
		return nil, nil
	}
	for i, s := range shapes {
		labels[i] = cmp.Or(labels[i], s.key)
		if labels[i] == "" && !s.IsPoint() {
			labels[i] = nameBeforeBox(text[:starts[i]])
		}
	}
	return shapes, labels
}

// lastCorners has the name of a box's last corner, by that of its first.
var lastCorners = map[string]string{"min": "max", "0": "1", "1": "2", "first edge": "last edge", "top_left": "bottom_right"}

// joinCorners makes one box of two points such as xmin, ymin and xmax, ymax.
func joinCorners(shapes []Shape) (joined []Shape) {
	for _, s := range shapes {
		if n := len(joined) - 1; n >= 0 && s.IsPoint() && joined[n].IsPoint() && s.corner != "" && lastCorners[joined[n].corner] == s.corner {
			joined[n].numbers = slices.Concat(joined[n].numbers, s.numbers)
		} else {
			joined = append(joined, s)
		}
	}
	return joined
}

// listedName matches up to three words that begin a line or an item, and that only the bracket of a box follows.
var listedName = lazyregexp.New(`(?:^|[\n\])>,;] *)(?:[-*] |\d+\. )?(\pL[\pL\d_-]*(?: [\pL\d_-]+){0,2}):? ?[\[(]+$`)

// nameBeforeBox returns the cat of "cat [1, 2, 3, 4]", unless the words only announce the box.
func nameBeforeBox(before string) string {
	m := listedName.FindStringSubmatch(lastBytes(before))
	if m == nil || announcesPoint(m[1]) || parseName(m[1]).role != unknownName || slices.Contains(linkingWords, lastWord(m[1])) {
		return ""
	}
	return strings.TrimPrefix(m[1], "and ")
}

// reference matches a label of Qwen-VL, Qwen2-VL or Pascal VOC, which applies to the boxes after it.
var reference = lazyregexp.New(`(?:<ref>|<object>\s*<name>|<\|ref\|>|<\|object_ref_start\|>)([^<]*)<`)

// classKey matches the other keys under which an object has its class or its action.
var classKey = lazyregexp.New(`(?i)^(?:name|(?:\w+_)?(?:action|category|class|cls|label|type)(?:_id|_name)?)$`)

// remarkKey matches the keys of texts that a right reply may word otherwise.
var remarkKey = lazyregexp.New(`(?i)desc|caption|sentence|summary|expla|reason|thought|think|comment|note|confid|(?:^|_)id$|image|file`)

// isClass reports whether a member of a JSON object tells what its box is: by its key, or as any short text.
func isClass(key string, value gjson.Result) bool {
	const maxWords = 3
	if strings.ContainsAny(value.Str, "([") { // as in click(1, 2)
		return false
	}
	isShort := hasWords(value.Str) && len(strings.Fields(value.Str)) <= maxWords && !isDigit(value.Str[0]) // unlike 2.5s
	return classKey.MatchString(key) && (value.Type == gjson.Number || value.Type == gjson.String) || isShort && !remarkKey.MatchString(key)
}

// labelOf returns the label or the text of a JSON object, or else all its classes.
func labelOf(object gjson.Result) (label string, found bool) {
	for _, key := range []string{"label", "text_content"} {
		if value := object.Get(key); value.Type != gjson.Null {
			return value.String(), true
		}
	}
	var classes []string
	for key, value := range object.ForEach {
		if object.IsObject() && isClass(key.Str, value) {
			classes = append(classes, value.String())
		}
	}
	slices.Sort(classes)
	return strings.Join(classes, " "), classes != nil
}

// findLabels returns the label at each offset: that of the innermost JSON object around it, or the last one in tags.
func findLabels(text string, starts []int) (labels []string, isCutOff bool) {
	const maxDocuments, maxDepth = 1000, 16
	labels = make([]string, len(starts))
	assign := func(from, to int, label string) {
		i, _ := slices.BinarySearch(starts, from)
		for ; i < len(starts) && starts[i] < to; i++ {
			labels[i] = strings.TrimSpace(label)
		}
	}
	end := len(text)
	for _, m := range slices.Backward(reference.FindAllStringSubmatchIndex(text, -1)) {
		assign(m[1], end, text[m[2]:m[3]])
		end = m[0]
	}
	var visit func(v gjson.Result, depth int)
	visit = func(v gjson.Result, depth int) {
		if v.Type != gjson.JSON || depth == maxDepth {
			return
		}
		if label, found := labelOf(v); found {
			assign(v.Index, v.Index+len(v.Raw), label)
		}
		for _, member := range v.ForEach {
			visit(member, depth+1)
		}
	}
	for n, at := 0, 0; n < maxDocuments && strings.ContainsAny(text[at:], "[{"); n++ {
		at += strings.IndexAny(text[at:], "[{")
		var document json.RawMessage
		if err := json.NewDecoder(strings.NewReader(text[at:])).Decode(&document); errors.Is(err, io.ErrUnexpectedEOF) {
			return nil, true
		} else if err == nil {
			visit(gjson.Result{Type: gjson.JSON, Raw: string(document), Index: at}, 0)
		}
		at += max(len(document), 1)
	}
	return labels, false
}
