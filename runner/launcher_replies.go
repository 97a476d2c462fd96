package runner

import (
	"bufio"
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/base/progress"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/inference"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/train"
)

// replyProgressInterval is the least time between two lines of progress.
const replyProgressInterval = 15 * time.Second

// inferenceTime returns the one of progress.Phases to which an inference job's passes are charged.
func inferenceTime(cfg *config.Config) string {
	if cfg.Train.Inference == train.InferGenerate {
		return progress.Samples
	}
	return progress.Evaluation
}

// answeredRows tells an attempt which rows the launcher already has replies to.
type answeredRows struct {
	Count       int
	Bits        []byte // by row
	Fingerprint string // of their model, input and sampling
}

func (a answeredRows) has(row int) bool { return row/8 < len(a.Bits) && a.Bits[row/8]>>(row%8)&1 == 1 }

// mark adds a row that a does not have yet.
func (a *answeredRows) mark(row int) {
	a.Bits = append(a.Bits, make([]byte, max(row/8+1-len(a.Bits), 0))...)
	a.Bits[row/8] |= 1 << (row % 8)
	a.Count++
}

// replyLog writes each row's reply exactly once and in the order of the rows, whichever rank and
// attempt it comes from. A reply waits in memory until all earlier ones have arrived.
type replyLog struct {
	answeredRows
	pending map[int][]byte
	written int      // rows
	resumed int64    // bytes of the lines that read has found
	file    *os.File // nil until open
	echo    io.Writer
	tally   inference.Tally
	err     error // of the first failed write, after which a line would be repeated or torn
}

func (l *replyLog) add(row int, line []byte) error {
	if l.has(row) {
		return nil
	}
	if l.pending == nil {
		l.pending = map[int][]byte{}
	}
	l.mark(row)
	l.pending[row] = line
	return l.flush()
}

func (l *replyLog) flush() error {
	for ; l.err == nil && l.file != nil && l.pending[l.written] != nil; l.written++ {
		line := l.pending[l.written]
		_, l.err = io.MultiWriter(l.file, l.echo).Write(line)
		l.tally.Add(line)
		delete(l.pending, l.written)
	}
	return l.err
}

// read takes over the whole lines that an earlier launcher has written, without keeping them in memory.
func (l *replyLog) read(path string) error {
	f, err := os.Open(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	defer f.Close() // only read
	for lines := bufio.NewReader(f); ; l.written++ {
		line, err := lines.ReadBytes('\n')
		if err != nil && err != io.EOF {
			return err
		}
		if err == io.EOF || !json.Valid(line) {
			return nil
		}
		l.mark(l.written)
		l.tally.Add(line)
		l.resumed += int64(len(line))
	}
}

// open starts writing after the lines of read, which it echoes first.
func (l *replyLog) open(path string, echo io.Writer) (err error) {
	if l.file, err = os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o666); err != nil {
		return err
	}
	l.echo = echo
	if err := l.file.Truncate(l.resumed); err != nil {
		return err
	}
	_, l.err = io.Copy(echo, l.file)
	return l.flush()
}

func (l *replyLog) close() error {
	if l.file == nil {
		return nil
	}
	return errors.Join(l.file.Sync(), l.file.Close())
}

// inferenceState is the launcher's state of a run without training steps.
type inferenceState struct {
	replies  replyLog
	started  bool      // an attempt has loaded the model
	reported time.Time // of the last progress
}

// resumeReplies tells the next attempt which rows it can leave out.
func (c *coordinator) resumeReplies() error {
	replies := &c.inference.replies
	fingerprint, known := c.rec.Data.Fingerprint.Get()
	if c.previous != nil && known && replies.Count == 0 && inference.AnswersRows(&c.spec.Config) {
		if err := replies.read(filepath.Join(c.dir.Path(), inference.RepliesFile)); err != nil {
			return err
		}
	}
	c.spec.Replies = answeredRows{replies.Count, bytes.Clone(replies.Bits), fingerprint}
	return nil
}

// startInference prepares the directory for the ranks' output.
func (c *coordinator) startInference() (err error) {
	cfg, state := &c.spec.Config, &c.inference
	if c.dir == nil {
		err = c.createDir()
	} else {
		err = c.writeConfig()
	}
	if err != nil {
		return err
	}
	switch {
	case state.started:
	case inference.AnswersRows(cfg):
		err = state.replies.open(filepath.Join(c.dir.Path(), inference.RepliesFile), cmp.Or(c.options.Output, io.Discard))
	case cfg.Train.Inference == train.InferTask:
		err = state.replies.open(filepath.Join(c.dir.Path(), inference.RepliesFile), io.Discard)
	}
	c.previous = nil
	state.started = true
	if state.replies.Count > 0 {
		c.reportReplies()
	}
	state.reported = time.Now()
	c.log.open(c.dir)
	return err
}

func (c *coordinator) reportReplies() {
	rows, _ := c.rec.Data.Documents.Get()
	fmt.Fprintf(c.options.Stdout, "answered %d of %s\n", c.inference.replies.Count, text.Count(int(rows), "row"))
	c.inference.reported = time.Now()
}

// collectOutput stores what a rank has produced.
func (c *coordinator) collectOutput(o *inference.Output) (err error) {
	switch cfg := &c.spec.Config; {
	case o.Reply != nil:
		err = c.inference.replies.add(o.Row, o.Reply)
		if inference.AnswersRows(cfg) && progress.Due(c.inference.reported.Add(replyProgressInterval)) {
			c.reportReplies()
		}
	case o.Report != "":
		_, err = io.WriteString(cmp.Or(c.options.Output, c.options.Stdout), o.Report)
	default:
		c.rec.Task = o.Task
		err = record.WriteFileAtomic(filepath.Join(c.dir.Path(), inference.ResultFile(cfg)), o.Result, 0o666)
	}
	return err
}

// concludeInference returns the error of a run whose attempts ended with err.
func (c *coordinator) concludeInference(err error) error {
	if errors.Is(err, errLauncherBlocked) {
		return err
	}
	cfg, replies := &c.spec.Config, &c.inference.replies
	if closeErr := replies.close(); err != nil || closeErr != nil {
		return errors.Join(err, closeErr)
	}
	if !inference.AnswersRows(cfg) {
		c.rec.Resumable = false
		return c.rec.Task.Err()
	}
	if rows, _ := c.rec.Data.Documents.Get(); int64(replies.written) != rows {
		return fmt.Errorf("the ranks ended without a reply to row %d of %d; please report this", replies.written+1, rows)
	}
	c.rec.Resumable = false
	if err := replies.tally.Err(); err != nil { // rows that cannot be read end a run earlier
		return exit.WithCause(err, exit.CauseNotFinite)
	}
	replies.tally.Print(cfg.Train.Sample.Tokens, func(format string, args ...any) {
		fmt.Fprintln(c.options.Stdout, text.Safef(format, args...))
	})
	return nil
}

// checkSameKind rejects a resume that would mix the results of training and of inference.
func (c *coordinator) checkSameKind() error {
	var was config.Config
	config.Bind(&was).LoadFile(c.dir.ConfigFile())
	if now := c.spec.Config.Train.Inference; was.Train.Inference != now {
		return fmt.Errorf("run.name: %s is an unfinished run with train.inference: %s, not %s; choose another name", c.dir.Path(), was.Train.Inference, now)
	}
	return nil
}
