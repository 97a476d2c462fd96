// Package boxes reads bounding boxes in the notations of Qwen's vision models, and matches them by overlap.
package boxes

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"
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

// Area is 0 if the corners are out of order.
func (b Box) Area() float64 { return max(b.X2-b.X1, 0) * max(b.Y2-b.Y1, 0) }

// IoU returns the intersection of two boxes over their union.
func IoU(a, b Box) float64 {
	common := Box{X1: max(a.X1, b.X1), Y1: max(a.Y1, b.Y1), X2: min(a.X2, b.X2), Y2: min(a.Y2, b.Y2)}.Area()
	if iou := common / (a.Area() + b.Area() - common); !math.IsNaN(iou) {
		return iou
	}
	return 0
}

var (
	number = regexp.MustCompile(`-?\d+(?:\.\d+)?`)
	// attributeName matches the x1= of a point in tags.
	attributeName = regexp.MustCompile(`[xy]\d*=`)
	// tagged matches a label or a box of Qwen-VL or Qwen2-VL.
	tagged = regexp.MustCompile(`(?:<ref>|<\|object_ref_start\|>)([^<]*)<|(?:<box>|<\|box_start\|>)([^<]*)<`)
	// coordinates matches those of a box or a point, in JSON or in tags.
	coordinates = regexp.MustCompile(`(?:(?:bbox|point)_2d\\?["']\s*:|<(?:box|quad|point)>|<\|(?:box|quad)_start\|>|<points )((?:[-\d.,\s()\[\]]|[xy]\d*="[-\d.]+")+)`)
)

// Parse returns the boxes of a text without reasoning: those in tags, or else those in its JSON, which
// may have prose or a code fence around it.
func Parse(text string) (all []Box) {
	const maxDocuments = 1000
	label := ""
	for _, m := range tagged.FindAllStringSubmatch(text, -1) {
		if m[2] == "" {
			label = strings.TrimSpace(m[1])
		} else {
			all = append(all, newBox(label, numbersIn(m[2]), false))
		}
	}
	if all != nil {
		return all
	}
	for n := 0; n < maxDocuments && strings.ContainsAny(text, "[{"); n++ {
		text = text[strings.IndexAny(text, "[{"):]
		var value any
		decoder := json.NewDecoder(strings.NewReader(text))
		if err := decoder.Decode(&value); errors.Is(err, io.ErrUnexpectedEOF) {
			return nil // it was cut off
		} else if err == nil {
			all = appendBoxes(all, value, "", true)
		}
		text = text[max(decoder.InputOffset(), 1):]
	}
	return all
}

// appendBoxes adds the boxes in a JSON value. With bare, a list of four numbers is one.
func appendBoxes(all []Box, value any, label string, bare bool) []Box {
	switch v := value.(type) {
	case []any:
		if corners := numbersOf(v); bare && len(corners) == 4 {
			return append(all, newBox(label, corners, true))
		}
		for _, item := range v {
			all = appendBoxes(all, item, label, bare)
		}
	case map[string]any:
		for _, key := range []string{"text_content", "label"} {
			if v[key] != nil {
				label = strings.TrimSpace(fmt.Sprint(v[key]))
			}
		}
		if corners, ok := v["bbox_2d"]; ok {
			list, _ := corners.([]any)
			return append(all, newBox(label, numbersOf(list), false))
		}
		for _, key := range slices.Sorted(maps.Keys(v)) {
			all = appendBoxes(all, v[key], label, strings.Contains(key, "box"))
		}
	}
	return all
}

func newBox(label string, corners []float64, assumed bool) Box {
	if len(corners) != 4 {
		return Box{Label: label}
	}
	return Box{label, corners[0], corners[1], corners[2], corners[3], assumed}
}

// numbersOf returns nil unless all items are numbers.
func numbersOf(items []any) (numbers []float64) {
	for _, item := range items {
		x, ok := item.(float64)
		if !ok {
			return nil
		}
		numbers = append(numbers, x)
	}
	return numbers
}

func numbersIn(text string) (numbers []float64) {
	for _, digits := range number.FindAllString(text, -1) {
		x, _ := strconv.ParseFloat(digits, 64) // infinite if it is out of range
		numbers = append(numbers, x)
	}
	return numbers
}

// Coordinates are those of points or corners: x, y, x, y and so on.
type Coordinates []float64

// Find returns the coordinates of the boxes and points in text. Other notations than Qwen's count only if the text is JSON.
func Find(text string) (all Coordinates) {
	for _, m := range coordinates.FindAllStringSubmatch(text, -1) {
		all = append(all, numbersIn(attributeName.ReplaceAllString(m[1], " "))...)
		if len(all)%2 == 1 {
			all = append(all, 0)
		}
	}
	if all == nil && json.Valid([]byte(text)) {
		return Corners(Parse(text))
	}
	return all
}

// Corners returns the coordinates of the boxes that have an area.
func Corners(boxes []Box) (all Coordinates) {
	for _, b := range boxes {
		if b.Area() > 0 {
			all = append(all, b.X1, b.Y1, b.X2, b.Y2)
		}
	}
	return all
}

// Outside returns the first coordinate that is not within an image of this size, or 0 if there is none.
func (c Coordinates) Outside(width, height int) float64 {
	limits := [2]float64{float64(width), float64(height)}
	for i, x := range c {
		if x < 0 || x > limits[i%2] {
			return x
		}
	}
	return 0
}
