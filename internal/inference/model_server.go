package inference

import (
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"time"

	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/batch/imagefeed"
	"github.com/gofsdp/gofsdp/internal/checkpoint/peft"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/data/tokenizer"
	"github.com/gofsdp/gofsdp/internal/eval/openai"
	"github.com/gofsdp/gofsdp/internal/eval/servercheck"
	"github.com/gofsdp/gofsdp/internal/eval/task"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/storage/hfcache"
	"github.com/gofsdp/gofsdp/internal/trained"
)

// Server is an OpenAI-compatible server to evaluate.
type Server struct {
	URL     string        // such as http://127.0.0.1:8000/v1
	Model   string        // may be empty if the server lists only one
	Key     string        // may be empty
	Timeout time.Duration // of one request; 0 is five minutes
	Against string        // a file of replies from PrepareTask to compare with; may be empty
}

// TaskOnServer is the pass of PrepareTask with the replies of a server, to which it sends s.Batch requests at once. It needs
// neither a device nor the weights. If only some requests fail, it returns the result of the others, and an error.
func (m Model) TaskOnServer(
	ctx context.Context, server Server, s task.Settings, rows data.Settings, replies io.Writer, log func(string, ...any),
) (*record.Task, error) {
	tok, withImages, err := m.openWithoutWeights()
	if err != nil {
		return nil, exit.User(err)
	}
	images := data.NewImageTable(withImages(rows))
	reader := s.Reader("", log)
	reader.Images = images
	reader.Conversations = true
	t, err := s.Read(ctx, reader, rows, tok, nil, nil)
	if errors.Is(err, task.ErrEmptyRow) {
		err = fmt.Errorf("%w; rewards and episodes cannot be checked on a server, so give it rows with expected answers", err)
	}
	if err != nil {
		return nil, exit.User(err)
	}
	return server.check(ctx, t, s, tok, images, replies, log)
}

// check scores the server's replies to a task that was read with the settings s.
func (server Server) check(
	ctx context.Context, t *task.Task, s task.Settings, tok *tokenizer.Tokenizer, images *data.ImageTable,
	replies io.Writer, log func(string, ...any),
) (*record.Task, error) {
	client, err := openai.New(server.URL, server.Key, server.Timeout)
	if err != nil {
		return nil, exit.User(err)
	}
	defer client.Close()
	imagefeed.NoteVideoLimits(images, orDiscard(log))
	imagefeed.WarnOfDamage(images, orDiscard(log))
	used, _ := trained.ReadRecord(tok.Dir())
	return servercheck.Check{
		Task: t, Tokenizer: tok, Images: images, Client: client, URL: server.URL, Model: server.Model, Against: server.Against,
		Parallel: s.Batch, MinAccuracy: s.MinAccuracy, Log: orDiscard(log), WritesHiddenTokens: used.HiddenTokens,
	}.Run(ctx, replies)
}

// Tokenizer returns the model's tokenizer. It needs neither a device nor the weights.
func (m Model) Tokenizer() (*tokenizer.Tokenizer, error) {
	tok, _, err := m.openWithoutWeights()
	return tok, err
}

// openWithoutWeights returns the model's tokenizer, and a function that enables images in settings unless it reads only text.
func (m Model) openWithoutWeights() (*tokenizer.Tokenizer, func(data.Settings) data.Settings, error) {
	if peft.HasOwnTokenizer(m.Name) {
		tok, err := tokenizer.Load(filepath.Join(m.Name, hfcache.TokenizerFile))
		if err != nil {
			return nil, nil, err
		}
		used, _ := trained.ReadRecord(m.Name)
		return tok, func(s data.Settings) data.Settings { return used.Complete(s).ForImages(m.Name, tok.VocabSize()) }, nil
	}
	input, err := m.inputWithoutWeights()
	if err != nil {
		return nil, nil, err
	}
	return input.tok, input.settings, nil
}

// inputWithoutWeights reads the model's config and tokenizer. Unlike openWithoutWeights, it always needs an adapter's base.
func (m Model) inputWithoutWeights() (*passInput, error) {
	src, a, err := peft.Resolve(m.Name, m.Base)
	if err != nil {
		return nil, err
	}
	m.Device = nil
	input := &passInput{src: a.Model(src)}
	input.tok, _, err = m.openFiles(src, a)
	return input, err
}
