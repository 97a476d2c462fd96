package data

import (
	"bytes"
	"encoding/json"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/gofsdp/gofsdp/internal/data/chat"
	"github.com/gofsdp/gofsdp/internal/data/rowdecode"
	"github.com/gofsdp/gofsdp/internal/data/splitmix"
)

// This file lets a history find a trained row in another dataset that words its prompt differently: by its input alone.
// The answer takes no part, since a score would be biased if the labels chose its rows.

// requests returns, in lower case, the messages since the previous answer for each of d.turns. The last of them alone may be
// an instruction that all rows have. A request is "" unless it ends with a user's message.
func (d *document) requests() (all []string) {
	if d.Kind == rowdecode.PromptCompletion {
		return []string{strings.ToLower(d.Prompt)}
	}
	var pending []string
	asked := false
	for _, m := range d.Chat.Messages {
		if m.Role == chat.Assistant && !m.NoLoss {
			if !asked {
				pending = nil
			}
			all = append(all, strings.ToLower(strings.Join(pending, "\n")))
			pending = pending[:0]
		} else if m.Role != chat.System {
			pending = append(pending, m.Content)
		}
		asked = m.Role == chat.User
	}
	return all
}

// frames are the texts with which many of a dataset's requests begin and end, such as instructions. Each list starts with "".
type frames struct{ before, after []string }

func findFrames(requests []string) frames {
	const maxBytes = 1 << 14
	var starts, ends [][]byte
	for _, r := range requests {
		end := []byte(r[max(len(r)-maxBytes, 0):])
		slices.Reverse(end)
		starts, ends = append(starts, []byte(r[:min(len(r), maxBytes)])), append(ends, end)
	}
	isInWord := func(r rune) bool { return r == utf8.RuneError || !isSeparator(r) }
	f := frames{[]string{""}, []string{""}}
	for _, start := range sharedStarts(starts) {
		lines := start[:bytes.LastIndexByte(start, '\n')+1]
		words := strings.TrimSuffix(strings.TrimRightFunc(string(start), isInWord), `\`) // which begins an escape
		f.before = append(f.before, words, string(lines))
	}
	for _, end := range sharedStarts(ends) {
		slices.Reverse(end)
		lines := bytes.TrimLeftFunc(end, func(r rune) bool { return r != '\n' })
		f.after = append(f.after, strings.TrimLeftFunc(string(end), isInWord), string(lines))
	}
	// A few words that only some requests have, such as "how do i", tell those apart, and are no instruction.
	isOwn := func(frame string, has func(request, frame string) bool) bool {
		if len(frame) >= minFrameBytes || strings.ContainsAny(frame, ":\n") {
			return false
		}
		others := slices.DeleteFunc(slices.Clone(requests), func(r string) bool { return has(r, frame) })
		return 2*len(others) > len(requests)
	}
	slices.Sort(f.before)
	slices.Sort(f.after)
	f.before = slices.DeleteFunc(slices.Compact(f.before), func(frame string) bool { return isOwn(frame, strings.HasPrefix) })
	f.after = slices.DeleteFunc(slices.Compact(f.after), func(frame string) bool { return isOwn(frame, strings.HasSuffix) })
	return f
}

const minFrameBytes = 16

// sharedStarts returns prefixes that a tenth of the texts have, and at least three.
func sharedStarts(texts [][]byte) (shared [][]byte) {
	slices.SortFunc(texts, slices.Compare)
	span := max(len(texts)/10, 2)
	for i := 0; i+span < len(texts); i++ {
		a, b, n := texts[i], texts[i+span], 0
		for n < min(len(a), len(b)) && a[n] == b[n] {
			n++
		}
		shared = append(shared, slices.Clone(a[:n]))
	}
	return shared
}

// isSeparator excludes the minus sign, which is part of a number.
func isSeparator(r rune) bool { return unicode.IsSpace(r) || unicode.IsPunct(r) && r != '-' }

// input identifies a turn by all or part of its request.
func (t turn) input(request string) content {
	return content{words: splitmix.Mix(wordHash{}.with(request).sum+t.images) + t.system}
}

// minInputBytes keeps a number or name within a sentence, as in "Is 17 prime?", from matching another question about it.
const minInputBytes = 8

// inputs identifies a turn by its request, with and without each frame that it has.
func (f frames) inputs(t turn, request string) (inputs []content) {
	hashed := make([]string, 0, 8) // frames that differ in separators leave the same text
	add := func(own string, minBytes int) {
		if own = strings.TrimFunc(own, isSeparator); len(own) < minBytes || slices.Contains(hashed, own) {
			return
		}
		hashed = append(hashed, own)
		if c := t.input(own); !slices.Contains(inputs, c) {
			inputs = append(inputs, c)
		}
	}
	for _, before := range f.before {
		rest, hasBefore := strings.CutPrefix(request, before)
		if !hasBefore {
			continue
		}
		for _, after := range f.after {
			own, hasAfter := strings.CutSuffix(rest, after)
			if !hasAfter {
				continue
			}
			if (before == "" || strings.HasSuffix(before, "\n") || strings.HasSuffix(before, ": ")) && (after == "" || after[0] == '\n') {
				add(own, 1)
			} else {
				add(own, minInputBytes)
			}
			if strings.Contains(before, `"`) && strings.Contains(own, `\`) { // the frame may be JSON around an escaped input
				add(unescapeJSON(own), minInputBytes)
			}
		}
	}
	return inputs
}

// unescapeJSON returns, in lower case, the text that s stands for within a JSON string, or "" if it is not valid there.
func unescapeJSON(s string) string {
	var unescaped string
	_ = json.Unmarshal([]byte(`"`+s+`"`), &unescaped) // an error leaves it empty
	return strings.ToLower(unescaped)
}
