package data

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/tidwall/gjson"

	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/dataformat/boxes"
	"github.com/gofsdp/gofsdp/internal/dataformat/chat"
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

func (t *ImageTable) scaleFrom(unit string, m Image) boxes.Scale {
	return boxes.ExtentOf(unit, m.Width, m.Height).To(t.modelExtent(m))
}

// messageTexts returns a message's content, and the JSON of its calls and reasoning.
func messageTexts(m *chat.Message) []*string {
	texts := []*string{&m.Content}
	for i := range m.Extra {
		texts = append(texts, &m.Extra[i].JSON)
	}
	return texts
}

// exampleShapes returns the boxes and points that the prompt template of a row with images spells out.
func (p *pass) exampleShapes(d *document) []boxes.Shape {
	if d.images == nil {
		return nil
	}
	return boxes.Find(p.Options.Template.Prompt)
}

// coordinatesIn returns the shapes of a message's text that refer to an image, and counts the others. A bare
// pair in a prompt is often the screen's size, and a system prompt has only examples.
func coordinatesIn(role, content string, examples []boxes.Shape) (shapes []boxes.Shape, others int) {
	for _, s := range boxes.Find(content) {
		isExample := role == chat.System || role != chat.Assistant && slices.ContainsFunc(examples, s.Equal)
		if isExample || role != chat.Assistant && s.IsPoint() && s.Notation < boxes.Named {
			others++
		} else {
			shapes = append(shapes, s)
		}
	}
	return shapes, others
}

// convertCoordinates rewrites an example, or both sides of a pair. A generated reply is in the model's unit already.
func (p *pass) convertCoordinates(d *document) error {
	unit := p.settings.Images.Coordinates
	if unit == "" || d.images == nil || d.GeneratedChat {
		return nil
	}
	examples := p.exampleShapes(d)
	if err := p.images.convertChat(&d.Chat, unit, d.images, examples); err != nil || d.rejectedImages == nil {
		return err
	}
	return p.images.convertChat(&d.Rejected.Chat, unit, d.rejectedImages, examples)
}

// convertChat needs one scale for all the images that a message may refer to: those up to it, or all if none has come yet.
func (t *ImageTable) convertChat(c *chat.Conversation, unit string, images []rowImage, examples []boxes.Shape) error {
	first := images[0]
	scale := t.scaleFrom(unit, first.Image)
	different := slices.IndexFunc(images, func(m rowImage) bool { return t.scaleFrom(unit, m.Image) != scale })
	seen := 0
	c.Messages = slices.Clone(c.Messages) // the sides of a pair may share them
	for i := range c.Messages {
		m := &c.Messages[i]
		m.Extra = slices.Clone(m.Extra)
		seen += m.Images()
		for _, content := range messageTexts(m) {
			shapes, _ := coordinatesIn(m.Role, *content, examples)
			if shapes != nil && different >= 0 && (seen == 0 || different < seen) {
				other := images[different]
				return fmt.Errorf("a box or point may be on %s (%dx%d) or on %s (%dx%d), so data.images.coordinates cannot convert it; give the row's images one size, or split the row",
					first.name, first.Width, first.Height, other.name, other.Width, other.Height)
			}
			*content = scale.Rewrite(*content, shapes)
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
			value, _ := json.Marshal(sizes) // cannot fail
			q.Row = fmt.Sprintf("%s,%q:%s}", strings.TrimSuffix(strings.TrimSpace(q.Row), "}"), column, value)
		}
	}
	add("image_sizes", original)
	add("resized_sizes", resized)
}

// reportConversion says what convertCoordinates did to that many rows.
func (c *corpus) reportConversion(a boxAudit, total int) {
	unit, of := c.settings.Images.Coordinates, text.Count(total, "row")
	modelUnit, modelWidth := boxes.Thousandths, "1000"
	if c.images != nil && c.images.pixelBoxes {
		modelUnit, modelWidth = "pixels of the resized image", "resized_sizes[i][0][0]"
	}
	if a.rows > 0 {
		c.log("data: converted boxes and points from %s to %s in %d of %s; %d have none", unit, modelUnit, a.rows, of, total-a.rows)
	} else if !c.Unanswered {
		c.log("warning: data.images.coordinates has no effect, because none of %s has an image with a box or point; write them as in [x1, y1, x2, y2] or (x, y)", of)
	}
	if f := a.unconverted; f.rows > 0 {
		c.log(`warning: bare pairs of numbers in a prompt, and coordinates in a system prompt or in data.template.prompt itself, are not converted in %d of %s, such as %s; `+
			`if they are points on the image, write them in a row's user message as {"point_2d": [x, y]}`, f.rows, of, f.first)
	}
	if c.TrainsOnPrompts && !c.settings.BuiltinRewards && unit != modelUnit {
		rowWidth := map[string]string{boxes.Pixels: " * image_sizes[i][0][0]", boxes.Thousandths: " * 1000"}[unit]
		c.log("warning: Python rewards see two units: replies are in %s, but the row's columns stay in %s; convert an x of completion i with x%s / %s, and a y likewise. "+
			"The arguments image_sizes and resized_sizes have the [width, height] of each image; verl's extra_info and EasyR1's reward_input have those of one completion", modelUnit, unit, rowWidth, modelWidth)
	}
}
