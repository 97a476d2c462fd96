package data

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/tidwall/gjson"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/data/chat"
	"github.com/gofsdp/gofsdp/internal/data/columns"
)

// segmentTemplate makes a video part of a row's columns. With the filter tojson, the messages would stay text.
const segmentTemplate = `{{ [{"role": "user", "content": [{"type": "video", "video": video, "video_start": start, "video_end": end}, ` +
	`{"type": "text", "text": question}]}] | chat }}`

var (
	timeName = lazyregexp.New(`^((video|clip|segment|time|frame) )?(start|begin|end|stop)( (time|timestamp|frame|secs?|seconds?|s|ms))?$`)
	spanName = lazyregexp.New(`^(timestamps?|segments?|span|window)$`)
	pairName = lazyregexp.New(`^((video|clip|time) )?(timestamps?|segment|span|window|clip|split|bounds?|interval|range)$`)
	timeText = lazyregexp.New(`\d+([.:]\d+)*`)
	spanText = lazyregexp.New(`^(\d+(?:[.:]\d+)+) ?- ?(\d+(?:[.:]\d+)+)$`)
)

// segmentColumn returns an unread column that seems to give the times of a part of the row's video, or "".
// If the row's text has all such times, they are labels or part of the question.
func segmentColumn(cells chat.Columns, isRead func(column string) bool, d *document) (column string) {
	if d.Chat.Videos() == 0 {
		return ""
	}
	const maxTimeBytes = 16
	var times []float64
	for _, c := range cells {
		if isRead(c.Name) {
			continue
		}
		name, value, parsed := strings.Join(chat.NameWords(c.Name), " "), c.Value.String(), columns.Parse(c.Value)
		if tuple, ok := strings.CutPrefix(c.Value.Str, "("); ok { // as pandas writes one
			parsed = gjson.Parse("[" + strings.TrimSuffix(tuple, ")") + "]")
		}
		isTime := timeName.MatchString(name) && len(value) <= maxTimeBytes
		isSpan := spanName.MatchString(name) && (parsed.IsArray() || parsed.IsObject())
		if !isTime && !isSpan {
			if start, end := spanIn(name, parsed); isPartOfVideo(start, end, d) {
				times, column = append(times, start, end), cmp.Or(column, c.Name)
			}
			continue
		}
		for _, time := range timeText.FindAllString(value, -1) {
			seconds, _ := parseTime(time)
			if strings.HasSuffix(name, " ms") {
				seconds /= 1000
			}
			times, column = append(times, seconds), cmp.Or(column, c.Name)
		}
	}
	slices.Sort(times)
	for text := range d.Texts {
		if hasTimes(text, times) {
			return ""
		}
	}
	return column
}

// spanIn returns the times in a value such as "2.1-5.3", {"start": 2, "end": 5} or {"clip": [2, 5]}, or zeros.
// name has the words of the value's key.
func spanIn(name string, v gjson.Result) (start, end float64) {
	if v.IsArray() {
		if pairName.MatchString(name) && v.Get("#").Int() == 2 {
			return v.Get("0").Float(), v.Get("1").Float()
		}
		return 0, 0
	}
	if m := spanText.FindStringSubmatch(v.Str); m != nil {
		start, _ = parseTime(m[1])
		end, _ = parseTime(m[2])
		return start, end
	}
	var times []float64
	for key, member := range v.ForEach {
		name := strings.Join(chat.NameWords(key.Str), " ")
		if member.IsArray() && pairName.MatchString(name) {
			return spanIn(name, member)
		} else if timeName.MatchString(name) {
			seconds, _ := parseTime(member.String())
			times = append(times, seconds)
		}
	}
	if len(times) != 2 {
		return 0, 0
	}
	return slices.Min(times), slices.Max(times)
}

// isPartOfVideo reports whether a span fits a row's video, and is clearly shorter. One that tells where a clip was cut from is not.
func isPartOfVideo(start, end float64, d *document) bool {
	const maxShare = 0.8
	return start < end && slices.ContainsFunc(d.images, func(m rowImage) bool {
		if m.Video == nil {
			return false
		}
		seconds := float64(m.Video.Length) / m.Video.Rate
		return end <= seconds && end-start < maxShare*seconds
	})
}

// hasTimes reports whether a text has a number for each of the times, in any notation and perhaps rounded.
func hasTimes(text string, times []float64) bool {
	numbers := timeText.FindAllString(text, -1)
	for _, time := range times {
		i := slices.IndexFunc(numbers, func(number string) bool {
			seconds, unit := parseTime(number)
			return math.Abs(seconds-time) < unit
		})
		if i < 0 {
			return false
		}
		numbers = slices.Delete(numbers, i, i+1)
	}
	return true
}

// parseTime reads seconds, m:ss or h:mm:ss. unit is the value of the last digit.
func parseTime(time string) (seconds, unit float64) {
	for part := range strings.SplitSeq(time, ":") {
		value, _ := strconv.ParseFloat(part, 64) // a date such as 1.2.2024 counts as 0
		seconds = 60*seconds + value
	}
	_, decimals, _ := strings.Cut(time, ".")
	return seconds, math.Pow10(-len(decimals))
}

// checkSegments rejects a file in which many rows were read with their whole video, although a column marks a part.
// Like checkUnreadVideos, it also applies to eval. A run of an earlier release, which found fewer segments, resumes.
func (r columnReport) checkSegments(f *file) error {
	a := r.audits[f.path]
	if a == nil || a.segments == 0 {
		return nil
	}
	problem := fmt.Sprintf("%s: column %.40q seems to mark a segment of the video in %d of %s, but the whole video is read",
		f.name, a.segmentColumn, a.segments, text.Count(a.rows, "row"))
	remedies := []string{
		`to read the segment, give each video as an object, such as {"video": "a.mp4", "video_start": 1, "video_end": 2}`,
		"set data.template.prompt to this, with your columns in place of video, start, end and question: " + segmentTemplate,
	}
	if r.settings.Allows(AllowUnusedData) || r.settings.isEarlierRun() || 10*a.segments < a.rows {
		r.logOnce("", "warning: %s%s", problem, text.Remedies(remedies...))
		return nil
	}
	allow := "if the clips are already cut, or the times are labels, add " + AllowUnusedData + " to data.allow"
	return errors.New(problem + text.Remedies(append(remedies, allow)...))
}
