package data

import (
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
	"github.com/gofsdp/gofsdp/internal/data/chat"
)

const marksSegment = "which seems to mark a segment of the video"

// segmentTemplate makes a video part of a row's columns. With the filter tojson, the messages would stay text.
const segmentTemplate = `{{ [{"role": "user", "content": [{"type": "video", "video": video, "video_start": start, "video_end": end}, ` +
	`{"type": "text", "text": question}]}] | chat }}`

var segmentRemedies = []string{
	`give each video as an object, such as {"video": "a.mp4", "video_start": 1, "video_end": 2}`,
	"set data.template.prompt to this, with your columns in place of video, start, end and question: " + segmentTemplate,
}

var (
	timeName = lazyregexp.New(`^((video|clip|segment|time|frame) )?(start|begin|end|stop)( (time|frame|secs?|seconds?|s|ms))?$`)
	spanName = lazyregexp.New(`^(timestamps?|segments?|span|window)$`)
	timeText = lazyregexp.New(`\d+([.:]\d+)*`)
)

// segmentColumn returns an unread column that seems to give the times of a part of the row's video, or "".
// Times that the answer names are its labels.
func segmentColumn(cells chat.Columns, isRead func(column string) bool, d *document) string {
	if d.Chat.Videos() == 0 {
		return ""
	}
	const maxTimeBytes = 16
	for _, c := range cells {
		name, value := strings.Join(chat.NameWords(c.Name), " "), c.Value.String()
		isTime := timeName.MatchString(name) && len(value) <= maxTimeBytes
		isSpan := spanName.MatchString(name) && (c.Value.IsArray() || c.Value.IsObject())
		if !isTime && !isSpan || isRead(c.Name) {
			continue
		}
		first := timeText.FindString(value)
		isFirst := func(time string) bool { return withoutZeroDecimals(time) == withoutZeroDecimals(first) }
		if first != "" && !slices.ContainsFunc(timeText.FindAllString(d.Answer(), -1), isFirst) {
			return c.Name
		}
	}
	return ""
}

// withoutZeroDecimals turns 2.0 into 2, and 2.50 into 2.5.
func withoutZeroDecimals(time string) string {
	if !strings.Contains(time, ".") {
		return time
	}
	return strings.TrimSuffix(strings.TrimRight(time, "0"), ".")
}
