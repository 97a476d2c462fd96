package defaults

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/data/chat"
	"github.com/gofsdp/gofsdp/internal/data/tokenizer"
	"github.com/gofsdp/gofsdp/internal/train"
)

// minVocab is the size of a tokenizer without merges.
const minVocab = 257

// Reader prepares the data as a run would. Its token cache serves the run too.
type Reader struct {
	Model     *Model
	Settings  data.Settings // with local paths, and any stand-ins
	Scratch   string        // holds the cache of data that is read with stand-ins; "" if there are none
	Objective string        // "" if the rows decide
	Log       func(string, ...any)

	IsOneDocument bool // all examples are items of one row

	logged         map[string]bool
	choosesHoldout bool // the user has not set data.holdout
	choosesVocab   bool // nor data.vocab_size
}

// Open opens the data with the current settings. log may be nil.
func (r *Reader) Open(ctx context.Context, log func(string, ...any)) (*data.Data, error) {
	d, err := train.Work{Data: r.Settings}.OpenData(ctx, r.Model.Config, r.Model.Tokenizer, log)
	if _, tooShort := errors.AsType[*tokenizer.TooLittleError](err); tooShort && r.choosesVocab && r.Settings.VocabSize > minVocab {
		r.Settings.VocabSize = max(r.Settings.VocabSize/2, minVocab) // the text is too short to train a larger tokenizer
		return r.Open(ctx, log)
	}
	// Rows are split before the useless ones are dropped, such as pairs with equal answers.
	canGrow := r.choosesHoldout && r.Settings.Holdout > 0 && r.Settings.Holdout < maxExtraHoldout
	if canGrow && errors.Is(err, chat.ErrEmptyHoldout) {
		r.Settings.Holdout *= 2
		return r.Open(ctx, log)
	}
	if err != nil {
		return nil, cmp.Or(ctx.Err(), exit.User(err))
	}
	return d, nil
}

// OpenAnyRows opens the data as preference pairs if it has their columns and no other
// reading or objective was asked for. Some such datasets can also be read as chats.
func (r *Reader) OpenAnyRows(ctx context.Context) (_ *data.Data, err error) {
	if r.Objective != "" {
		if r.Settings, err = (train.Settings{Objective: r.Objective}).DataSettings(r.Settings); err != nil {
			return nil, exit.User(err)
		}
	} else if pairs, err := (train.Settings{Objective: dpo}).DataSettings(r.Settings); err == nil && len(pairs.Check()) == 0 {
		asked := r.Settings
		r.Settings = pairs
		if d, err := r.Open(ctx, r.LogUnsized); !errors.Is(err, chat.ErrNoPairs) || asked.Rows == pairs.Rows {
			return d, err
		}
		r.Settings = asked
	}
	return r.Open(ctx, r.LogUnsized)
}

// logOnce passes on each line once over all readings, and none about stand-ins.
func (r *Reader) logOnce(format string, args ...any) {
	if line := fmt.Sprintf(format, args...); !r.logged[line] && r.Scratch == "" {
		r.logged[line] = true
		r.Log("%s", line)
	}
}

// LogUnsized also drops the lines that depend on settings that are not chosen yet.
func (r *Reader) LogUnsized(format string, args ...any) {
	line := fmt.Sprintf(format, args...)
	if !strings.Contains(line, text.TooLong) && !strings.Contains(line, text.HoldingOut) &&
		!strings.Contains(line, text.Leaked) && !strings.Contains(line, text.CutRows) &&
		!strings.Contains(line, text.HeldOutClasses) && !strings.Contains(line, text.NoHoldout) {
		r.logOnce("%s", line)
	}
}

// UseScratch keeps what is read from now on out of the cache.
func (r *Reader) UseScratch() (err error) {
	if r.Scratch == "" {
		r.Scratch, err = os.MkdirTemp("", "gofsdp-init-")
		r.Settings.CacheDir = r.Scratch
	}
	return err
}
