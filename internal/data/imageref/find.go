package imageref

import (
	"fmt"
	"iter"
	"slices"
	"strings"

	"github.com/tidwall/gjson"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
	"github.com/gofsdp/gofsdp/internal/data/chat"
	"github.com/gofsdp/gofsdp/internal/data/columns"
	"github.com/gofsdp/gofsdp/internal/data/pixels"
	"github.com/gofsdp/gofsdp/internal/data/rows"
)

const maxNested = 256

// Inline matches a path between Qwen-VL's tags or between Qwen's vision tokens.
var Inline = lazyregexp.New(`<img>([^<>\n]+)</img>|<\|vision_start\|>([^<>\n]+)<\|vision_end\|>`)

// HTMLImage matches an HTML element whose source is an image file. That is its group.
var HTMLImage = lazyregexp.New(`<img\s(?:[^<>]*\s)?src=["']?([^"'<>\n]+\.(?i:png|jpe?g|gif|webp|bmp|tiff?))["'\s]?[^<>]*>(?:</img>)?`)

// InlinePath returns the image in a match of Inline, or "" for other text.
func InlinePath(match []string) string {
	name := strings.TrimSpace(match[1] + match[2])
	if !pixels.HasExtension(name) && !pixels.IsDataURL(name) {
		return ""
	}
	return name
}

// Candidates returns the columns of a row, those with the usual names first, and the members of its objects last.
func Candidates(cells chat.Columns, only string) []string {
	if only != "" {
		return []string{only}
	}
	var usual, others, nested []string
	for _, c := range cells {
		if chat.IsImage(c.Name) {
			usual = append(usual, c.Name)
		} else {
			others = append(others, c.Name)
		}
		// A generated reply's images have their places.
		if _, err := chat.ImageName(c.Value); err != nil && c.Value.IsObject() && c.Name != "row" {
			for key := range c.Value.ForEach {
				if !chat.IsVideo(c.Name) || !chat.IsVideo(key.Str) { // otherwise it has the frames of one video
					nested = append(nested, c.Name+"."+key.Str)
				}
			}
		}
	}
	return slices.Concat(usual, others, nested[:min(len(nested), maxNested)])
}

// InText returns the paths that a value has between tags, or in the parts of its messages.
func InText(v gjson.Result) (names []string) {
	if !strings.Contains(v.Raw, "img") && !strings.Contains(v.Raw, "image") && !strings.Contains(v.Raw, "vision_start") &&
		!strings.Contains(v.Raw, "video") {
		return nil
	}
	for _, text := range columns.Texts(v) {
		for _, m := range Inline.FindAllStringSubmatch(text, -1) {
			if name := InlinePath(m); name != "" {
				names = append(names, name)
			}
		}
	}
	c, _ := chat.FromColumns(chat.Columns{{Name: "messages", Value: v}}, "messages") // empty for other values
	for _, m := range c.Messages {
		for name, isImage := range m.Parts() {
			if video, ok := chat.VideoNamed(name); isImage && ok {
				names = append(names, video.Paths()...)
			} else if isImage && name != "" {
				names = append(names, name)
			}
		}
	}
	return names
}

// imageName matches the end of a tag, or of a key or type that names an image or a video, in JSON that may be nested in a string.
var imageName = lazyregexp.New(`^(?:mage|img|ideo)[\w-]*(?:\\*["'>]|\\+u003[eE])`)

// MayBeIn is false if a row in JSON has no tag and no part. It is faster than decoding the row.
func MayBeIn(row string) bool {
	if strings.Contains(row, "|vision_start|") || strings.Contains(row, "<img ") || strings.Contains(row, `\u003cimg `) {
		return true
	}
	for _, word := range []string{"mage", "img", "ideo"} {
		for rest := row; strings.Contains(rest, word); rest = rest[len(word):] {
			if rest = rest[strings.Index(rest, word):]; imageName.MatchString(rest) {
				return true
			}
		}
	}
	return false
}

// itemsOf yields the items of a list, or another value itself. Unlike Array, it parses only those that are visited.
func itemsOf(v gjson.Result) iter.Seq[gjson.Result] {
	return func(yield func(gjson.Result) bool) {
		if v.IsArray() {
			v.ForEach(func(_, item gjson.Result) bool { return yield(item) })
		} else {
			yield(v)
		}
	}
}

// InCell returns the images in value, which is top or a part of it. binaries are the bytes of all of top.
func InCell(column string, top, value gjson.Result, binaries [][]byte) (sources []Source, err error) {
	if at := value.Index - top.Index; at > 0 && at < len(top.Raw) { // other members come first
		binaries = binaries[min(strings.Count(top.Raw[:at], `"`+rows.Binary+`"`), len(binaries)):]
	}
	for item := range itemsOf(columns.Parse(value)) {
		if chat.IsEmpty(item) {
			continue
		}
		var s Source
		if s.Name, err = chat.ImageName(item); err != nil {
			return nil, fmt.Errorf("column %.40q: %w", column, err)
		}
		if s.Name == rows.Binary && len(binaries) > 0 {
			s.Binary, binaries = binaries[0], binaries[1:]
		}
		sources = append(sources, s)
	}
	return sources, nil
}
