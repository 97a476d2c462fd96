package recipe

import (
	"slices"
	"strings"

	"github.com/tidwall/gjson"

	"github.com/gofsdp/gofsdp/config/trainerkeys"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/data/chat"
)

// shape is a trait of a row that a trainer may render otherwise than a chat template does.
type shape int

const (
	emptySystem shape = iota
	emptySystemColumn
	weightedReply
	unpairedTurns
	lateThinkTag
	compactThinkTags
	otherRejectedPrompt
	identityPlaceholder
	completionWithUserTurn
	forcedEarlierReply
	shapeCount
)

func contentOf(message gjson.Result) gjson.Result {
	if content := message.Get("content"); content.Exists() {
		return content
	}
	return message.Get("value")
}

func findShapes(row gjson.Result) (has [shapeCount]bool) {
	has[identityPlaceholder] = strings.Contains(row.Raw, "{{NAME}}") || strings.Contains(row.Raw, "{{AUTHOR}}")
	addReply := func(reply string) {
		if strings.Contains(reply, "think>") {
			has[lateThinkTag] = has[lateThinkTag] || !strings.HasPrefix(reply, "<think>")
			hasLineBreaks := strings.Contains(reply, "<think>\n") && strings.Contains(reply, "\n</think>\n\n")
			has[compactThinkTags] = has[compactThinkTags] || !hasLineBreaks
		}
	}
	for name, cell := range row.ForEach {
		if slices.Contains([]string{"response", "output", "answer"}, name.Str) {
			addReply(cell.Str)
		}
		if cell.Raw == `""` && slices.Contains(strings.Fields(swiftColumns["system"]), name.Str) {
			has[emptySystemColumn] = true
		}
		if !cell.IsArray() {
			continue
		}
		previous := chat.Assistant
		messages := cell.Array()
		for i, message := range messages {
			role := chat.RoleOf(message)
			has[completionWithUserTurn] = has[completionWithUserTurn] || name.Str == "completion" && role != "" && role != chat.Assistant
			has[forcedEarlierReply] = has[forcedEarlierReply] || role == chat.Assistant && i < len(messages)-1 && message.Get("loss").Bool()
			switch role {
			case chat.System:
				has[emptySystem] = has[emptySystem] || contentOf(message).String() == ""
			case chat.Assistant:
				has[weightedReply] = has[weightedReply] || message.Get("weight").Raw != "" && message.Get("weight").String() == "0"
				addReply(contentOf(message).Str)
				fallthrough
			default:
				has[unpairedTurns] = has[unpairedTurns] || role == previous && (role == chat.Assistant || role == chat.User)
				previous = role
			}
		}
	}
	if chosen, rejected := row.Get("messages").Array(), row.Get("rejected_messages").Array(); len(chosen) > 0 && len(rejected) > 1 {
		isSame := func(a, b gjson.Result) bool { return contentOf(a).String() == contentOf(b).String() }
		has[otherRejectedPrompt] = !slices.EqualFunc(chosen[:len(chosen)-1], rejected[:len(rejected)-1], isSame)
	}
	return has
}

// noteShape names the rows of a shape. The difference follows "N rows of PATH: ".
func (r *Recipe) noteShape(d *dataset, s shape, difference string) {
	if n := d.rows.unusual[s]; n > 0 {
		r.differs(d.key, "%s of %s: %s", text.Count(n, "row"), d.path, difference)
	}
}

func (llamaFactory) noteShapes(r *Recipe, d *dataset) {
	r.noteShape(d, emptySystem, "an empty system message is a turn here, whereas LLaMA-Factory uses its default or none")
	if r.isSet("enable_thinking") && !r.flag("enable_thinking") || d.rows.turns && (r.flag("mask_history") || d.isRanking()) {
		r.noteShape(d, compactThinkTags, "reasoning is removed, whereas LLaMA-Factory keeps it if the tags lack its line breaks")
	}
}

func (trl) noteShapes(r *Recipe, d *dataset) {
	if r.is(trainerkeys.SFT) && r.job.value("data.loss") != "all" {
		r.noteShape(d, weightedReply, "a reply with weight 0 is not trained, whereas TRL does not read that field")
	}
	if r.is(trainerkeys.SFT) && r.job.value("data.loss") != "all" && !r.flag("assistant_only_loss") {
		r.noteShape(d, completionWithUserTurn, "only the assistant's turns of a completion are trained, whereas TRL trains all of them")
	}
}

func (swift) noteShapes(r *Recipe, d *dataset, lastOnly bool) {
	if lastOnly && r.is(trainerkeys.SFT) {
		r.noteShape(d, forcedEarlierReply, "an earlier reply with loss: true is not trained, whereas ms-swift trains it despite last_round")
	}
	r.noteShape(d, emptySystem, "an empty system message is a turn here, whereas ms-swift leaves it out")
	r.noteShape(d, weightedReply, "a reply with weight 0 is not trained, whereas ms-swift does not read that field")
	r.noteShape(d, unpairedTurns, "the roles do not alternate; the turns are kept, whereas ms-swift joins or completes them")
	r.noteShape(d, otherRejectedPrompt, "the rejected reply follows the chosen one's prompt, not its own as in ms-swift")
	if r.modelThinks() {
		r.noteShape(d, lateThinkTag, "a reply has a think tag but starts otherwise, so ms-swift may add an empty think block")
	}
	for _, key := range []string{"model_name", "model_author"} {
		if d.rows.unusual[identityPlaceholder] > 0 && r.has(key) {
			r.refuse(key, "{{NAME}} and {{AUTHOR}} are not filled in; replace them in %s", d.path)
		}
	}
}
