package servercheck

import (
	"context"
	"encoding/base64"
	"errors"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/gofsdp/gofsdp/internal/base/progress"
	"github.com/gofsdp/gofsdp/internal/data/chat"
	"github.com/gofsdp/gofsdp/internal/eval/openai"
	"github.com/gofsdp/gofsdp/internal/record"
)

const (
	// maxConsecutiveFailures ends the requests to a server that is down, or that rejects them all.
	maxConsecutiveFailures = 16
	logInterval            = 15 * time.Second
)

var errSkipped = errors.New("skipped after an interruption or repeated failures")

// ask returns a copy of rows with new replies, and the score of those that were answered, or nil if none was.
func (c Check) ask(ctx context.Context, rows []row, temperature *float64) ([]row, *record.Task) {
	rows = slices.Clone(rows)
	c.sendAll(ctx, rows, temperature)
	var indices []int
	var replies []openai.Reply
	for _, r := range filter(rows, row.answered) {
		indices = append(indices, r.index)
		replies = append(replies, r.reply)
	}
	if indices == nil {
		return rows, nil
	}
	result, verdicts := c.Task.ScoreServed(indices, replies)
	for i := range rows {
		if rows[i].answered() {
			rows[i].verdict = &verdicts[0]
			verdicts = verdicts[1:]
		}
	}
	return rows, result
}

// sendAll sets the reply or the error of each row.
func (c Check) sendAll(ctx context.Context, rows []row, temperature *float64) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var mu sync.Mutex
	var done, failed, consecutive int
	lastLog := time.Now()
	count := func(err error) {
		mu.Lock()
		defer mu.Unlock()
		done++
		if err == nil {
			consecutive = 0
		} else {
			failed++
			consecutive++
		}
		if consecutive == maxConsecutiveFailures {
			cancel()
		}
		if progress.Due(lastLog.Add(logInterval)) {
			c.Log("task: %d of %d requests done, %d failed", done, len(rows), failed)
			lastLog = time.Now()
		}
	}
	_, _, maxTokens := c.Task.Size()
	request := openai.Request{Model: c.Model, MaxTokens: maxTokens, Temperature: temperature}
	if c.keepsSpecialTokens {
		request.SkipSpecialTokens = new(false)
	}
	var workers errgroup.Group
	workers.SetLimit(max(c.Parallel, 1))
	for i := range rows {
		r := &rows[i]
		r.err = errSkipped
		if ctx.Err() != nil {
			continue
		}
		workers.Go(func() error {
			reply, err := c.send(ctx, *r, request)
			if err == nil || ctx.Err() == nil {
				r.reply, r.err = reply, err
				count(err)
			}
			return nil
		})
	}
	_ = workers.Wait() // the rows hold the errors
}

// send completes a request with the row's messages or, if it has none, with its text.
func (c Check) send(ctx context.Context, r row, request openai.Request) (_ openai.Reply, err error) {
	history, isChat := chat.HistoryOf(r.Conversation)
	if !isChat {
		request.Prompt = r.Prompt
		return c.Client.Complete(ctx, request)
	}
	urls := make([]string, len(r.Images))
	for i, image := range r.Images {
		if image.Video != nil {
			urls[i], err = c.videoURL(image)
		} else {
			urls[i], err = dataURL(image.Path)
		}
		if err != nil {
			return openai.Reply{}, err
		}
	}
	request.Media, _ = videoTimes(r.Question) // readRows has checked it
	if request.Messages, err = history.RequestMessages(urls); err != nil {
		return openai.Reply{}, err
	}
	request.Tools = history.RequestTools()
	request.TemplateKwargs = history.RequestVariables()
	return c.Client.Complete(ctx, request)
}

func dataURL(imageFile string) (string, error) {
	content, err := os.ReadFile(imageFile)
	mediaType := http.DetectContentType(content)
	if !strings.HasPrefix(mediaType, "image/") {
		mediaType = "image/tiff" // the only supported format that is not detected
	}
	return "data:" + mediaType + ";base64," + base64.StdEncoding.EncodeToString(content), err
}
