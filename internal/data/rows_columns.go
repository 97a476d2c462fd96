package data

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/tidwall/gjson"

	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/data/chat"
	"github.com/gofsdp/gofsdp/internal/data/columns"
	"github.com/gofsdp/gofsdp/internal/data/rowdecode"
	"github.com/gofsdp/gofsdp/internal/data/rows"
)

var (
	// errMarkedWrong is returned for a row that is left out on purpose.
	errMarkedWrong = errors.New("the answer is marked as wrong")
	// errPreference is never a reason to skip a row, since a dataset has only such rows.
	errPreference = chat.ErrPairs
)

// columnAudit finds the parts of one file's rows that are not trained on.
type columnAudit struct {
	read        func(column string) bool // whether the layout reads all of a column
	isClass     func(column string) bool // see pass.labelIsClass
	templated   bool                     // the user chose the columns
	readsImages bool
	hasImages   bool                    // a row was read with an image
	imageColumn string                  // from which
	hasVideos   bool                    // a row was read with a video
	roles       map[string]columns.Role // of the columns seen; columns.Metadata for those that are read

	rows, wrong  int
	empty        emptyColumns
	unfinished   unfinishedCounts
	coordinates  boxAudit
	spans        spanAudit
	tokenizer    tokenizerAudit
	prompts      promptCounts   // of preference pairs
	label        string         // the column that marked rows as wrong
	ignored      map[string]int // rows by the description of a part
	splits       splitCounts
	hints        rowHints
	classes      string // a label column with numbers above 1, whose 0 is a class like the others
	labelIsClass *bool  // nil until a row has a false label
	inPython     string // a column that a template prints in Python's notation
	replyColumn  string // an unread column that seems to have the reply which a chat ends without
	besideText   string // a column with a chat or a completion, in rows that are read as plain text

	untaggedVideos string // the first column with videos that a row was read without
	segments       int    // rows with a result of segmentColumn
	segmentColumn  string // the first of those
}

const (
	seemsWrong     = "column %.40q, " + marksWrong
	untaggedImages = "whose images need <image> tags or data.images.column"
	unfinishedPart = `column "finish_reason", which marks the reply as cut off or failed`
)

// maxAudited bounds the names that are remembered for one file.
const maxAudited = 256

func (a *columnAudit) role(column string) columns.Role {
	role, known := a.roles[column]
	if !known {
		role = columns.Metadata
		if !a.read(column) {
			role = columns.RoleOf(column)
		}
		if len(a.roles) < maxAudited {
			a.roles[strings.Clone(column)] = role
		}
	}
	return role
}

func (a *columnAudit) count(part string) {
	if a.ignored[part] > 0 || len(a.ignored) < maxAudited {
		a.ignored[part]++
	}
}

// check examines the columns of a decoded example. It returns errMarkedWrong, an
// error that makes the row bad, or one that wraps errPreference.
func (a *columnAudit) check(cells chat.Columns, d *document) error {
	a.rows++
	if len(d.images) > d.Chat.Videos() && a.imageColumn == "" {
		a.hasImages, a.imageColumn = true, strings.Clone(d.imageColumn)
	}
	a.hasVideos = a.hasVideos || d.Chat.Videos() > 0
	a.prompts.add(cells, a.read, d)
	a.addHints(cells, d)
	a.spans.add(d)
	for _, part := range d.Chat.Ignored {
		a.count(part)
	}
	// A whole chat may end for other reasons, such as tool_calls.
	if reason := cells.Get("finish_reason").Str; reason == "length" || a.templated && rowdecode.IsUnfinished(reason) {
		a.count(unfinishedPart)
		d.flaws.unfinished = true
	}
	if column := segmentColumn(cells, a.read, d); column != "" {
		a.segments++
		if a.segmentColumn == "" {
			a.segmentColumn = strings.Clone(column)
		}
	}
	var preference bool
	for i := range cells {
		c := &cells[i]
		role := a.role(c.Name)
		if role == columns.Metadata || chat.IsEmpty(c.Value) || c.Name == d.imageColumn || c.Name == d.videoColumn {
			continue
		}
		number, isFlag := chat.Flag(c.Value)
		isPair := role == columns.Chosen || role == columns.Rejected
		var matters bool
		switch {
		case role == columns.SplitName:
			a.splits.add(*c, d)
		case role == columns.Label && number > 1:
			a.classes = c.Name
		case role == columns.Label && strings.EqualFold(strings.TrimSpace(c.Value.String()), d.Answer()): // a class
		case role == columns.Label && isFalse(c.Value) && a.isClass(c.Name):
		case role == columns.Label && isFalse(c.Value) && !a.templated && !strings.EqualFold(strings.TrimSuffix(d.Answer(), "."), "no"):
			a.wrong, a.label = a.wrong+1, c.Name
			return errMarkedWrong
		case role == columns.Label && chat.MarksWrong(1, c.Value) && (isFalse(c.Value) || !a.templated),
			(role == columns.Verdict || isFlag && isPair) && chat.MarksWrong(chat.Polarity(c.Name), c.Value):
			a.count(fmt.Sprintf(seemsWrong, c.Name))
		case role == columns.Label, role == columns.Verdict && isFlag:
		case role == columns.Mask:
			matters = slices.ContainsFunc(chat.EmbeddedJSON(c.Value).Array(), func(v gjson.Result) bool { return chat.MarksWrong(1, v) })
		case role == columns.Media && (d.Contains("<image") || d.Contains("<audio") || d.Contains("<video") || d.Contains("<|vision_start|>")):
			return fmt.Errorf("column %.40q: %w", c.Name, errMedia)
		case role == columns.Media && chat.IsImage(c.Name) && a.readsImages && d.images == nil && mayBeImageCell(*c):
			a.count(fmt.Sprintf("column %.40q, "+untaggedImages, c.Name))
		case role == columns.Media && chat.IsVideo(c.Name) && a.readsImages && d.videoColumn == "":
			a.count(fmt.Sprintf("column %.40q, "+untaggedVideos, c.Name))
			if a.untaggedVideos == "" {
				a.untaggedVideos = strings.Clone(c.Name)
			}
		case role == columns.Media:
			matters = true
		case role == columns.Weight:
			matters = isFlag && number != 1
		case a.templated:
		case d.awaitsReply() && columns.IsReply(c.Name):
			a.replyColumn = strings.Clone(c.Name)
		case c.Name == "text" && d.isRestatedIn(c.Value.Str):
		case role == columns.Rejected && (isFlag || preference), role == columns.Chosen && preference:
		case role == columns.Chosen:
			preference = true
			if err := rowdecode.FindPreference(cells, &d.Document); err != nil {
				return err
			}
			matters = !isFlag && !d.repeats(c.Value, false, new(int))
		default:
			matters = c.Value.Type != gjson.True && c.Value.Type != gjson.False &&
				!d.repeats(c.Value, role == columns.Unknown || role == columns.Verdict, new(int))
		}
		if matters {
			a.count(fmt.Sprintf("column %.40q", c.Name))
		}
	}
	if d.Contains(chat.VideoTag) {
		a.count(`the tag <video>, which stays text because the row has no video in a column "videos" or in one that data.videos.column names`)
	}
	if d.Contains("<audio>") {
		a.count("the tag <audio>, which stays text because audio is not supported")
	}
	return nil
}

func mayBeImageCell(c chat.Column) bool {
	name, err := chat.ImageName(c.Value)
	return err != nil || columns.Parse(c.Value).Type == gjson.JSON || mayNameImage(c.Name, name)
}

func (d *document) awaitsReply() bool {
	n := len(d.Chat.Messages)
	return n > 0 && !d.Untrained && d.Chat.Messages[n-1].Role != chat.Assistant
}

var errMedia = errors.New("the text refers to sound, or marks an image or a video with a tag other than <image> or <video>, which cannot be trained on")

const mediaCorrection = "rows with images, audio or video are bad rows"

// isRestatedIn reports whether text is the whole example in another format, as
// the text column of the Alpaca dataset is.
func (d *document) isRestatedIn(text string) bool {
	prompt, answer := d.Prompt, d.Text
	if n := len(d.Chat.Messages); n > 1 {
		prompt, answer = d.Chat.Messages[n-2].Content, d.Chat.Messages[n-1].Content
	}
	prompt, _, _ = strings.Cut(strings.TrimPrefix(prompt, rowdecode.AlpacaHeadings[chat.User]), "\n")
	return strings.Contains(text, prompt) && strings.Contains(text, answer)
}

// repeats reports whether the document has the values in v, or with proseOnly
// those that read like sentences. It examines a bounded number of them.
func (d *document) repeats(v gjson.Result, proseOnly bool, examined *int) bool {
	const maxValues, proseSpaces, proseRunes = 64, 2, 8
	if *examined++; *examined > maxValues || v.Type == gjson.Null {
		return true
	}
	if v.Type != gjson.JSON {
		s := strings.TrimSpace(v.String())
		// Chinese and Japanese have no spaces, and three bytes per character.
		prose := strings.Count(s, " ") >= proseSpaces || len(s)-utf8.RuneCountInString(s) >= 2*proseRunes
		return proseOnly && !prose || d.Contains(s)
	}
	for key, member := range v.ForEach {
		describes := slices.Contains([]string{"role", "from", "type", "id"}, key.Str) || proseOnly && v.IsObject() && chat.IsMetadata(key.Str)
		if !describes && !d.repeats(member, proseOnly, examined) {
			return false
		}
	}
	return true
}

// columnReport judges the column audits of the files that one decoder has read in the last pass.
type columnReport struct {
	*decoder
	*reporter
	files  []file
	images *ImageTable
}

func (c *corpus) columnReport() columnReport {
	return columnReport{c.decoder, &c.reporter, c.files, c.images}
}

// columnReports returns the report of each source, and then that of the other files.
func (c *corpus) columnReports() (all []columnReport) {
	for _, s := range c.sources {
		all = append(all, columnReport{s.decoder, c.forSource(s.key), s.files, c.images})
	}
	return append(all, c.columnReport())
}

// reportColumns logs what the last pass left out of the rows, and returns the
// number of rows that are marked as wrong.
func (c *corpus) reportColumns() (wrong int) {
	for _, r := range c.columnReports() {
		wrong += r.report()
	}
	return wrong
}

func (r columnReport) report() (wrong int) {
	var all columnAudit
	var answers rowCounts
	ignored, unused := map[string]int{}, map[string]bool{}
	for _, f := range r.files {
		a := r.audits[f.path]
		if f.source == nil || f.source.decoder == r.decoder {
			answers.merge(f.counts)
		}
		if a == nil {
			continue
		}
		a.tokenizer.report(f.path, r.forNewRuns(r.settings))
		a.empty.report(f.path, r.log)
		r.reportHints(f, a)
		r.reportSpans(a.spans)
		if a.besideText != "" && r.settings.checksFiles() {
			r.gate(AllowUnusedData)("warning: %s would be read as plain text, without its column %.40q%s", f.path, a.besideText, text.Remedies(
				columns.Hint, "put the rows of each layout in a file of their own", "to train on the text alone, set data.rows to text"))
		}
		all.replyColumn = cmp.Or(all.replyColumn, a.replyColumn)
		all.coordinates.merge(a.coordinates)
		all.inPython = cmp.Or(all.inPython, a.inPython)
		all.unfinished.merge(a.unfinished)
		all.prompts.merge(&a.prompts, a.rows)
		all.rows += a.rows
		wrong += a.wrong
		if a.wrong > 0 {
			all.label = a.label
		}
		if !f.validation && r.settings.Holdout != holdOutAll {
			all.splits.merge(a.splits)
		}
		for part, n := range a.ignored {
			if part != fmt.Sprintf(seemsWrong, a.classes) {
				ignored[part] += n
			}
		}
		for column, role := range a.roles {
			if role == columns.Unknown || (role == columns.Content || role == columns.Rejected) && a.templated {
				unused[column] = true
			}
		}
	}
	unread := r.warnOfUnreadImages()
	if column := r.reportUnreadMedia(unread); column != "" {
		unread = append(unread, column)
	}
	if len(unread) == 0 {
		r.reportNeededColumns()
	}
	r.reportLabelledText()
	for _, column := range unread {
		delete(unused, column)
		maps.DeleteFunc(ignored, func(part string, _ int) bool { return strings.HasPrefix(part, fmt.Sprintf("column %.40q", column)) })
	}
	answers.report(r.reporter, r.settings)
	if r.enforces(AllowUnfinishedReplies) && !r.settings.promptsOnly() {
		delete(ignored, unfinishedPart) // those rows are excluded
	}
	if all.replyColumn != "" {
		delete(unused, all.replyColumn)
		r.gate(AllowUnusedData)("warning: chats end without a reply, and column %.40q is not trained on; if it is their reply, use gofsdp init --answer-column %s", all.replyColumn, text.ShellJoin(all.replyColumn))
	}
	if !r.enforces(AllowLeakedRows) {
		all.splits.report(r.log)
	}
	all.unfinished.report(all.rows, r.reporter)
	of := text.Count(all.rows, "row")
	r.reportCoordinates(all.coordinates, all.rows)
	all.prompts.report(r.reporter, all.rows)
	if all.inPython != "" {
		r.log("warning: data.template prints an object or list in Python's notation, such as {'a': None}:\n  - "+columns.Hint+"\n  - or for JSON, use the filter tojson, as in {{ row[%.40q] | tojson }}", all.inPython)
	}
	if wrong > 0 {
		r.log("warning: left out %d of %s whose column %q is false, which marks a wrong answer; to keep them:\n  - rename the column\n  - or set data.template", wrong, of, all.label)
	}
	parts := slices.Sorted(maps.Keys(ignored))
	for _, part := range parts[:min(len(parts), maxWarnings)] {
		log := r.log
		misleads := changesTask(part) && r.settings.checksFiles() && (r.settings.Holdout != holdOutAll || part == missingMedia)
		if misleads || strings.HasSuffix(part, untaggedImages) || strings.HasSuffix(part, chat.OtherWeights) {
			log = r.gateIfCommon(AllowUnusedData, ignored[part], all.rows)
		}
		log("warning: ignored in %d of %s: %s; if it matters%s", ignored[part], of, part, r.remediesForIgnored(part))
	}
	maps.DeleteFunc(unused, func(column string, _ bool) bool { return ignored[fmt.Sprintf("column %.40q", column)] > 0 })
	if names := slices.Sorted(maps.Keys(unused)); len(names) > 0 {
		r.log("data: unused columns: %.40q", names[:min(len(names), maxWarnings)])
	}
	return wrong
}

// remediesForIgnored ends the warning about a part of the rows that has no effect.
func (r columnReport) remediesForIgnored(part string) string {
	remedies := []string{"change or filter the rows"}
	if strings.HasPrefix(part, "column ") && strings.HasSuffix(part, `"`) { // no reason follows its name
		remedies = append(remedies, "name it with gofsdp init --prompt-column")
	}
	if r.settings.Rows == rowdecode.PreferenceRows && part == `column "system"` {
		remedies = append(remedies, `set data.template.chat: true, without which plain pairs do not read "system"`)
	}
	return text.Remedies(append(remedies, "build the rows with data.template")...)
}

// maxWarnings bounds the ignored or omitted parts that are named.
const maxWarnings = 10

// emptyColumns are the paths that a file's templates read, and in which none of its rows so far has a value.
// A template may treat a column as optional, but a file without any value is probably not the intended one.
type emptyColumns []string

func (e *emptyColumns) observe(row rows.Row) {
	*e = slices.DeleteFunc(*e, func(path string) bool {
		v := columns.Get(gjson.Parse(row.JSON()), path)
		return v.Type != gjson.Null && (v.Type != gjson.String || v.Str != "") && v.Raw != "[]"
	})
}

func (e emptyColumns) report(path string, log func(string, ...any)) {
	for _, column := range e[:min(len(e), maxWarnings)] {
		log("warning: data.template reads column %.80q, but no row of %s has a value in it", column, path)
	}
}
