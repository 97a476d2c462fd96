package trained

import (
	"cmp"
	"context"
	"encoding/json"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/batch/imagefeed"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/data/chat"
	"github.com/gofsdp/gofsdp/internal/data/rowdecode"
	"github.com/gofsdp/gofsdp/internal/eval/specialtokens"
	"github.com/gofsdp/gofsdp/internal/train"
)

const dataDigestLength = 16

// Recorder keeps the record of the model that a run is training.
type Recorder struct {
	// Initial is the record before training. Its Replies are an earlier stage's, until the caller replaces them.
	Initial Record
	// System and Instruction are the prompts for record.Serving, which no setting of the run may have.
	System, Instruction string
	run                 *train.Run
}

// NewRecorder describes a run that was checked and has not started, with what the record of an earlier stage passes on.
// base is the model that it starts from.
func NewRecorder(ctx context.Context, run *train.Run, base Model) *Recorder {
	if !hasRows(run) {
		return &Recorder{run: run}
	}
	d, t := run.Data, run.Work.Train
	r := recordOf(run.Work.Data)
	r.DataDigest = d.Fingerprint[:dataDigestLength]
	r.Scoring = scoringOf(t.Task)
	r.Literal = r.Pattern != ""
	r.SeparateReasoning = t.GRPO.SeparateReasoning
	r.RewardArguments = t.GRPO.RewardArguments != ""
	r.Plain = d.Stats.PlainPrompts
	r.Formatted = r.Plain && data.SurveyPrompts(ctx, run.Work.Data, d.Tokenizer, false).HasFormat()
	r.Variables = PublicVariables(d.Requests().Variables)
	system, instruction := r.setPrompts(run, base)
	if d.Images.MaxTokens() > 0 {
		r.ImageTokens, r.ImageMinTokens = run.Work.ImageLimit(), run.Work.Data.Images.MinTokens
	}
	r.Videos, _ = imagefeed.VideoLimits(d.Images)
	earlier, _ := ReadRecord(d.Tokenizer.Dir())
	r.Replies = earlier.Replies
	if longest := max(earlier.Context, run.Work.Data.SequenceLength); longest > DefaultContext {
		r.Context = longest
	}
	r.InstructsOnce = earlier.InstructsOnce && r.HasInstruction
	if later := d.Requests().LaterMessage; later != "" && r.HasInstruction {
		r.InstructsOnce = cmp.Or(instruction, sharedInstruction(run.Work.Data)).Apply(later) != later
	}
	r.HiddenTokens = earlier.HiddenTokens || len(specialtokens.Trained(d)) > 0
	for _, id := range d.StopTokens() {
		r.StopTokens = append(r.StopTokens, string(d.Tokenizer.TokenBytes(id)))
	}
	for _, token := range earlier.StopTokens {
		if !slices.Contains(r.StopTokens, token) {
			r.StopTokens = append(r.StopTokens, token)
		}
	}
	return &Recorder{r, system, instruction.String(), run}
}

// setPrompts describes the fixed text of the trained prompts. It returns the system prompt, and the instruction unless a setting has one.
func (r *Record) setPrompts(run *train.Run, base Model) (system string, instruction rowdecode.Instruction) {
	rows := run.Data.Requests()
	if rows.Rows == 0 { // plain text leaves the model's prompts as they were
		r.Chat, r.Plain, r.Formatted = base.Chat, base.Plain, base.Formatted
		r.AlpacaHeadings = base.AlpacaHeadings
		r.HasSystem = base.System != "" || base.Lacks(SystemKey)
		r.HasInstruction = !base.Instruction.IsZero() || base.Lacks(InstructionKey)
		r.InstructionInRows, r.Variables = base.InstructionInRows, base.Variables
		return base.System, base.Instruction
	}
	r.HasSystem = rows.System != ""
	r.AlpacaHeadings = hasAlpacaHeadings(rows.Example)
	if r.HasInstruction {
		return rows.System, instruction
	}
	hasEarlier := func(message string) bool { return base.Instruction.Apply(message) == message }
	if !base.Instruction.IsZero() && slices.ContainsFunc(userMessages[string](rows.Example), hasEarlier) {
		instruction, r.InstructionInRows = base.Instruction, base.InstructionInRows
	} else {
		instruction = run.Data.Instruction()
		r.InstructionInRows = !instruction.IsZero()
	}
	r.HasInstruction = !instruction.IsZero()
	return rows.System, instruction
}

// hasAlpacaHeadings reports whether the JSON body of a request is a text completion of an Alpaca row.
func hasAlpacaHeadings(request string) bool {
	var body struct{ Prompt string }
	_ = json.Unmarshal([]byte(request), &body) // an empty request has no prompt
	return strings.HasPrefix(body.Prompt, rowdecode.AlpacaHeadings[chat.User]) &&
		strings.HasSuffix(body.Prompt, "\n\n"+rowdecode.AlpacaHeadings[chat.Assistant])
}

func hasRows(run *train.Run) bool { return run.Data.Tokenizer != nil && !run.Work.Data.Random() }

// Record returns the record of the run's current weights.
func (r *Recorder) Record() Record {
	now := r.Initial
	now.HiddenTokens = now.HiddenTokens || r.run.WritesHiddenTokens.Load()
	return now
}

// Exporter returns the run's exporter. It writes the record in place of that of an earlier stage.
func (r *Recorder) Exporter() train.Exporter {
	e := train.NewExporter(r.run)
	if hasRows(r.run) {
		e.TokenizerConfig = r.Record().storedKeys()
	}
	return e
}
