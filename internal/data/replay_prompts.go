package data

import (
	"bufio"
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/data/chat"
	"github.com/gofsdp/gofsdp/internal/data/generalprompts"
	"github.com/gofsdp/gofsdp/internal/data/pack"
	"github.com/gofsdp/gofsdp/internal/data/rowdecode"
	"github.com/gofsdp/gofsdp/internal/data/rows"
	"github.com/gofsdp/gofsdp/internal/data/splitmix"
	"github.com/gofsdp/gofsdp/internal/data/tokenizer"
)

// replayReader collects distinct prompts. Every second one asks a model to think, if its template has that switch.
type replayReader struct {
	tok      *tokenizer.Tokenizer
	template *chat.Template
	seen     map[string]bool
	prompts  []replayCandidate
	limit    int // of len(prompts)
}

// readReplayPrompts returns all prompts that replay may use. There are none without replay, or without a chat template.
func readReplayPrompts(ctx context.Context, s Settings, tok *tokenizer.Tokenizer, log func(string, ...any)) (pool replayPool, _ error) {
	if s.Replay == 0 {
		return pool, nil
	}
	template, err := chat.LoadFrom(s.ChatTemplate, tok.Dir())
	if errors.Is(err, chat.ErrNoTemplate) {
		log("warning: %s", generalprompts.ReplayNeedsTemplate)
		return pool, nil
	} else if err != nil {
		return pool, err
	}
	r := &replayReader{tok: tok, template: template, seen: map[string]bool{}, limit: pack.MaxReplayPrompts}
	if len(s.ReplayPrompts) > 0 {
		if err := r.readFiles(ctx, s, log); err != nil {
			return pool, fmt.Errorf("data.replay_prompts: %w", reword(err, strings.NewReplacer("data.path: ", "").Replace))
		}
	}
	own := len(r.prompts)
	r.limit = math.MaxInt
	for _, message := range generalprompts.Replay() {
		if err := r.addMessage(message); err != nil {
			return pool, fmt.Errorf("data.replay: %w", err)
		}
	}
	return newReplayPool(r.prompts, own), nil
}

// readFiles reads the user's prompts and shuffles them, because a file may be sorted by topic.
func (r *replayReader) readFiles(ctx context.Context, s Settings, log func(string, ...any)) error {
	for _, path := range s.ReplayPrompts {
		if err := r.readPath(ctx, s, path, log); err != nil {
			return err
		}
	}
	if len(r.prompts) == 0 {
		return fmt.Errorf("%s has no prompts; write one per line", strings.Join(s.ReplayPrompts, ", "))
	}
	if r.isFull() {
		log("note: replay draws from the first %d distinct prompts of data.replay_prompts", pack.MaxReplayPrompts)
	}
	r.dropLongPrompts(log)
	r.prompts = splitmix.Shuffled(r.prompts, uint64(s.Seed), splitmix.Documents, 0)
	return nil
}

// dropLongPrompts removes outliers, because every sequence and KV cache must hold the longest prompt.
// The limit ignores data.sequence_length, so that repacking keeps the same prompts.
func (r *replayReader) dropLongPrompts(log func(string, ...any)) {
	const minLimit, timesMedian = 512, 2
	lengths := make([]int, len(r.prompts))
	for i, p := range r.prompts {
		lengths[i] = len(p.IDs)
	}
	slices.Sort(lengths)
	limit := max(minLimit, timesMedian*lengths[len(lengths)/2])
	r.prompts = slices.DeleteFunc(r.prompts, func(p replayCandidate) bool { return len(p.IDs) > limit })
	if dropped := len(lengths) - len(r.prompts); dropped > 0 {
		log("note: replay leaves out %s of data.replay_prompts with more than %d tokens", text.Count(dropped, "prompt"), limit)
	}
}

// readPath reads a file, directory or glob. The keys that describe the training rows do not apply.
func (r *replayReader) readPath(ctx context.Context, s Settings, path string, log func(string, ...any)) error {
	own := Settings{
		Path: []string{path}, Format: FormatAuto, TextKey: "text", Template: rowdecode.Template{Chat: true}, ChatTemplate: s.ChatTemplate,
		BadRows: s.BadRows, SequenceLength: s.SequenceLength, Tokenizer: TokenizerModel,
	}
	listed, err := newCorpus(ctx, own, r.tok, nil) // selects the training split; QuestionReader would take the test split
	if err != nil {
		return err
	}
	for _, f := range listed.files {
		isText, err := r.readLines(f.path)
		if !isText {
			err = r.readRows(ctx, own, f.path, log)
		}
		if err != nil || r.isFull() {
			return err
		}
	}
	return nil
}

// readLines takes each line of a text file as a user message. It leaves other paths, and their errors, to readRows.
func (r *replayReader) readLines(path string) (isText bool, _ error) {
	file, err := rows.Open(path)
	if err != nil {
		return false, nil
	}
	defer file.Close()
	if format, _ := file.Format(""); format != rows.Text {
		return false, nil
	}
	lines, number := bufio.NewScanner(file), 1
	lines.Buffer(nil, rows.MaxRowBytes)
	for ; !r.isFull() && lines.Scan(); number++ {
		if !utf8.Valid(lines.Bytes()) {
			return true, fmt.Errorf("%s:%d is not UTF-8; convert the file", path, number)
		}
		for message := range strings.SplitSeq(lines.Text(), "\r") {
			if err := r.addMessage(strings.TrimSpace(message)); err != nil {
				return true, fmt.Errorf("%s:%d: %w", path, number, err)
			}
		}
	}
	if err := lines.Err(); err != nil {
		return true, fmt.Errorf("%s:%d: %w", path, number, err)
	}
	return true, nil
}

// readRows reads prompts as generate --input does.
func (r *replayReader) readRows(ctx context.Context, s Settings, path string, log func(string, ...any)) error {
	s.Path = []string{path}
	empty, _ := r.template.Prompt(chat.Conversation{Messages: []chat.Message{{Role: chat.User}}}) // a row reports any error
	r.seen[empty] = true                                                                          // an empty cell is skipped like an empty line
	var question content
	reader := QuestionReader{Unanswered: true, Log: log, onQuestion: func(d *document) { question = d.lastTurn().question() }}
	for q, err := range reader.Read(ctx, s, r.tok) {
		if errors.As(err, new(rows.UnknownColumns)) { // its advice is for the training rows
			return fmt.Errorf(`%s has no prompts; give it a column "prompt" or "messages", or name a text file with one prompt per line`, path)
		} else if err != nil || r.isFull() {
			return err
		}
		switched := q.DirectPrompt
		if r.nextThinks() {
			switched = q.ThinkingPrompt
		}
		r.add(q.Prompt, cmp.Or(switched, q.Prompt), question)
	}
	return nil
}

func (r *replayReader) isFull() bool { return len(r.prompts) == r.limit }

func (r *replayReader) nextThinks() bool { return len(r.prompts)%2 == 1 }

func (r *replayReader) addMessage(message string) error {
	if message == "" {
		return nil
	}
	rendered, err := generalprompts.Render(r.template, message, r.nextThinks())
	if err == nil {
		r.add(message, rendered, turn{prompt: wordHash{}.with(message).sum}.question())
	}
	return err
}

// add ignores a prompt whose source, which is the same in both thinking modes, it has seen before.
func (r *replayReader) add(source, rendered string, question content) {
	if r.seen[source] || r.isFull() {
		return
	}
	r.seen[source] = true
	digest := sha256.Sum256(fmt.Append(nil, source, r.nextThinks() && r.template.SwitchesThinking()))
	prompt := pack.ReplayPrompt{Key: fmt.Sprintf("%x", digest[:8]), IDs: r.tok.Encode(nil, rendered)}
	r.prompts = append(r.prompts, replayCandidate{prompt, question})
}

// checkReplay reports the settings that conflict with replay.
func (s Settings) checkReplay(bad func(key, format string, args ...any)) {
	switch {
	case !(s.Replay >= 0 && s.Replay < 1):
		bad("replay", "%v must be at least 0 and less than 1; it is a share of the examples, such as 0.1", s.Replay)
	case s.Replay == 0:
	case s.hasPairs() || s.promptsOnly():
		bad("replay", "applies only to train.objective: sft; remove it, and limit the drift with train.dpo.beta or train.grpo.beta")
	case s.Random():
		bad("replay", "does not apply to random tokens; remove it")
	}
}
