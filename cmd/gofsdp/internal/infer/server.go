package infer

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/alecthomas/kong"

	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/eval/openai"
	"github.com/gofsdp/gofsdp/internal/inference"
)

// serverFlags make eval score a deployment instead of loading the model.
type serverFlags struct {
	Server        *string       `placeholder:"URL" help:"With --task or --held-out: score the replies of this OpenAI-compatible server, such as http://127.0.0.1:8000/v1. The model's weights are not read. An API key comes from GOFSDP_SERVER_KEY."`
	ServerModel   string        `placeholder:"NAME" help:"The model's name on the server; needed if it lists several."`
	ServerTimeout time.Duration `default:"5m" help:"Timeout of one request."`
	Against       string        `placeholder:"FILE" help:"Compare the server's replies, row by row, with those that --replies saved in this file."`
}

// givenFlag returns the first of these flags that the command line has, or "".
func givenFlag(k *kong.Context, names ...string) string {
	for _, p := range k.Path {
		if p.Flag != nil && slices.Contains(names, p.Flag.Name) {
			return "--" + p.Flag.Name
		}
	}
	return ""
}

func (c *Eval) checkServer(k *kong.Context) error {
	if c.Server == nil {
		if flag := givenFlag(k, "server-model", "server-timeout", "against"); flag != "" {
			return fmt.Errorf("%s needs --server", flag)
		}
		return nil
	}
	switch localFlag := givenFlag(k, "precision", "quantize", "threads", "device", "ranks", "sequence-length"); {
	case c.hasTools() || c.Reward != nil:
		return errors.New("--server scores one reply per request, so it runs no episodes or rewards; leave out --tool, --environment, --episode and --reward, and use rows that have tools and expected calls")
	case !c.Task:
		return errors.New("--server needs --task, because a chat API reports neither loss nor drift")
	case localFlag != "":
		return fmt.Errorf("%s has no effect with --server, which does not load the model; leave it out", localFlag)
	case c.ServerTimeout <= 0:
		return fmt.Errorf("--server-timeout: %v is not positive", c.ServerTimeout)
	}
	if c.Replies != "" {
		if err := inference.CheckOutput(c.Replies, []string{c.Against}); err != nil {
			return fmt.Errorf("--replies: %w", err)
		}
	}
	return nil
}

// runOnServer delivers the results of the answered rows even if other requests have failed.
func (c *Eval) runOnServer(a Console, k *kong.Context, j inferenceJob) error {
	cfg, b, err := j.config(a, k, "")
	if err != nil {
		return err
	}
	job := inference.Job{
		Config: cfg, Explicit: inference.ExplicitKeys(b.Sources()), Rows: cfg.Data, Log: a.notef,
		Model: inference.Model{Name: c.Model, Base: c.Base},
	}
	server := inference.Server{
		URL: *c.Server, Model: c.ServerModel, Key: os.Getenv(openai.KeyVariable),
		Timeout: c.ServerTimeout, Against: c.Against,
	}
	var replies bytes.Buffer
	result, err := job.RunOnServer(a.Context, server, &replies, func(format string, args ...any) {
		fmt.Fprintln(j.output, text.Safef(format, args...))
	})
	if result == nil {
		return a.explain(err)
	}
	deliverErr := j.deliver(a, func(name string) ([]byte, error) {
		if name == inference.RepliesFile {
			return replies.Bytes(), nil
		}
		line, err := json.Marshal(result)
		return append(line, '\n'), err
	})
	return cmp.Or(errors.Join(err, deliverErr), result.Err())
}
