package boxes

import (
	"slices"
	"strings"
	"unicode"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
)

// role is what the name of a key, a function or an element says about its value.
type role int

const (
	unknownName    role = iota
	sizeName            // size: never a coordinate
	textName            // td, label: transcribed text
	typingName          // type, select: an action whose text may follow a point
	reasoningName       // think
	answerName          // answer, arguments: it holds an answer or an action
	endpointName        // to, region: a coordinate only as a key
	coordinateName      // bbox, position
	polygonName         // polygon, points: any number of points
	keypointsName       // landmarks: points, which may have names or visibilities
	actionName          // click, swipe: further arguments may follow its points
	qwenName            // bbox_2d
)

func (r role) hasCoordinates() bool { return r >= coordinateName }

// rolePatterns match a name in snake case. The first match decides.
var rolePatterns = []struct {
	role    role
	pattern lazyregexp.Regexp
}{
	{qwenName, lazyregexp.New(`^(?:(?:bbox|point)_2d|data_bbox)$`)},
	{sizeName, lazyregexp.New(`^(?:(?:image|img|screen|page|window)_)?(?:size|resolution|dimensions|shape)$`)},
	{unknownName, lazyregexp.New(`_(?:ids?|ind(?:ex|ices)|labels?|scores?|counts?|colou?rs?|names?|texts?|3d)$`)},
	{textName, lazyregexp.New(`^(?:(?:object_)?ref|label|phrase|text(?:_content)?|content|transcription|ocr|caption|title|` +
		`html|body|div|p|span|h[1-6]|table|t[dhr]|[uo]l|li|pre|a|b|i|em|strong|su[bp]|math|formula)$`)},
	{typingName, lazyregexp.New(`^(?:type|input|write|typewrite|fill|select)$`)},
	{reasoningName, lazyregexp.New(`^(?:(?:re)?think(?:ing)?|thoughts?|reason(?:ing)?(?:_content)?)$`)},
	{answerName, lazyregexp.New(`^(?:(?:final_)?answer|boxed|actions?|output|result|solution|response|` +
		`arguments|code|command|function|tool_(?:call|response))$`)},
	{actionName, lazyregexp.New(`click|drag|swipe|(?:^|_)(?:tap|touch|(?:long)?press|hover|move(?:to)?)(?:$|[_\d])`)},
	{keypointsName, lazyregexp.New(`(?:^|_)(?:key_?points|kpts|landmarks|joints)(?:_2d)?$`)},
	{polygonName, lazyregexp.New(`(?:^|_)(?:poly(?:gons?|line)?|points|quad|segmentation|vertices|corners|contours?)(?:$|[_\d])`)},
	{coordinateName, lazyregexp.New(`box|coord|^det$|(?:^|_)(?:point|positions?|locations?|cent(?:er|re))(?:$|[_\d])`)},
	{endpointName, lazyregexp.New(`^(?:from|to|start|end|target|element|region|rect|rectangle|bounds|roi|pos|loc|xy|xyxy|(?:top|bottom)_(?:left|right))$`)},
}

// axisPattern matches the name of a single coordinate in snake case, such as start_x, y1, xmin or cx.
var axisPattern = lazyregexp.New(`^((?:[a-z]+_)*|c)([xywh]|width|height)(\d*|_?min|_?max|_[a-z]+)$`)

// frameAxis matches the names of the image's own width and height.
var frameAxis = lazyregexp.New(`^(?:image|img|screen|page|window)_(?:[wh]|width|height)$`)

// otherAxes spells a radius and the edges of a box as axes.
var otherAxes = map[string]axis{
	"r": {letter: 'r'}, "radius": {letter: 'r'},
	"left": {letter: 'x', pair: "first edge"}, "top": {letter: 'y', pair: "first edge"},
	"right": {letter: 'x', pair: "last edge"}, "bottom": {letter: 'y', pair: "last edge"},
}

// axis is the meaning of a name such as start_x.
type axis struct {
	letter byte   // x, y, w, h or r; 0 for other names
	pair   string // what it has in common with its partner's name
}

func (a axis) isEdge() bool { return strings.HasSuffix(a.pair, " edge") }

// name is a key, a function or an element.
type name struct {
	text string // in snake case
	role role
	axis axis
}

func parseName(written string) name {
	n := name{text: snakeCase(written)}
	for _, p := range rolePatterns {
		if p.pattern.MatchString(n.text) {
			n.role = p.role
			break
		}
	}
	n.axis = otherAxes[n.text]
	if m := axisPattern.FindStringSubmatch(n.text); m != nil && !frameAxis.MatchString(n.text) {
		n.axis = axis{letter: m[2][0], pair: m[1] + "*" + m[3]}
	}
	return n
}

func snakeCase(written string) string {
	var b strings.Builder
	previous := ' '
	for _, c := range strings.ReplaceAll(written, "-", "_") {
		if unicode.IsUpper(c) && unicode.IsLower(previous) {
			b.WriteByte('_')
		}
		b.WriteRune(unicode.ToLower(c))
		previous = c
	}
	return b.String()
}

// Words that announce a point in prose.
var (
	pointingVerbs  = strings.Fields("click clicks clicked clicking tap taps tapped tapping drag dragging swipe swiping hover hovering")
	pointingNouns  = strings.Fields("point points position coordinate coordinates location located center centre centered box bbox answer")
	placeWords     = strings.Fields("at near around")
	linkingWords   = strings.Fields("is are be about approximately roughly from to and")
	chineseMarkers = strings.Fields("点击 坐标 位置 位于")
)

// announcesPoint reports whether the sentence at the end of before says that a point follows.
func announcesPoint(before string) bool {
	sentence := strings.ToLower(before[strings.LastIndexAny(before, ".\n。")+1:])
	if slices.ContainsFunc(chineseMarkers, func(marker string) bool { return strings.Contains(sentence, marker) }) {
		return true
	}
	words := strings.FieldsFunc(sentence, func(c rune) bool { return !unicode.IsLetter(c) })
	if len(words) == 0 {
		return false
	}
	hasAny := func(list []string) bool {
		return slices.ContainsFunc(words, func(word string) bool { return slices.Contains(list, word) })
	}
	last := words[len(words)-1]
	if slices.Contains(linkingWords, last) {
		return hasAny(pointingNouns) || hasAny(placeWords) || hasAny(pointingVerbs)
	}
	return slices.Contains(placeWords, last) || slices.Contains(pointingNouns, last) || slices.Contains(pointingVerbs, last) ||
		last == "on" && hasAny(pointingVerbs)
}
