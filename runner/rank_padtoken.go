package runner

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"os"
	"path/filepath"

	"github.com/gofsdp/gofsdp/internal/base/textfile"
	"github.com/gofsdp/gofsdp/internal/train"
)

// mayHaveAddedPadToken reports whether a checkpoint's files stand in for the model, and give its chat template other
// variables than the model did. A checkpoint has a pad_token even if the model had none, and does not record that.
func (r *rank) mayHaveAddedPadToken(run *train.Run) bool {
	return r.tempDir != "" && !r.hasOriginalTemplate(run)
}

func (r *rank) hasOriginalTemplate(run *train.Run) bool {
	original, _ := r.spec.Resume.Origin.TemplateDigest.Get()
	return original == run.Data.TemplateDigest
}

// checkWithoutPadToken checks the run again without the pad_token of the checkpoint's files. It returns the new run
// if that has the original template, and otherwise restores the files and returns the old one. It closes the other.
func (r *registeredRank) checkWithoutPadToken(ctx context.Context, run *train.Run, work train.Work, env train.RankEnv) (*train.Run, error) {
	originals, err := removePadToken(r.tempDir)
	if err != nil {
		return run, err
	}
	other, err := train.Check(ctx, work, env, r.backend.Device.Info(), nil)
	if err == nil && r.hasOriginalTemplate(other) {
		return other, run.Close()
	}
	errs := []error{ctx.Err()}
	if err == nil {
		errs = append(errs, other.Close())
	}
	for path, content := range originals {
		errs = append(errs, os.WriteFile(path, content, 0o666))
	}
	return run, errors.Join(errs...)
}

// removePadToken rewrites the tokenizer's settings in dir, and returns their former contents by path.
func removePadToken(dir string) (map[string][]byte, error) {
	originals := map[string][]byte{}
	for _, name := range []string{"tokenizer_config.json", "special_tokens_map.json"} {
		path := filepath.Join(dir, name)
		var settings map[string]json.RawMessage
		content, err := textfile.Read(path)
		if err != nil || json.Unmarshal(content, &settings) != nil {
			continue // both files are optional, and the first check has read them
		}
		originals[path] = content
		delete(settings, "pad_token")
		var changed bytes.Buffer
		encoder := json.NewEncoder(&changed)
		encoder.SetEscapeHTML(false) // exports copy the tokens as they are spelled
		_ = encoder.Encode(settings) // it has just been decoded
		if err := os.WriteFile(path, changed.Bytes(), 0o666); err != nil {
			return nil, err
		}
	}
	return originals, nil
}
