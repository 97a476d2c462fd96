package trained

import (
	"cmp"
	"encoding/json"
	"os"
	"path/filepath"
	"reflect"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/textfile"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/data/chat"
	"github.com/gofsdp/gofsdp/internal/data/pixels"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/storage/hfcache"
)

// Media has the limits with which a model was trained on images and videos, or zeros. They have keys of
// their own in tokenizer_config.json, from which an export also writes the files of its image processor.
type Media struct {
	ImageTokens, ImageMinTokens int
	Videos                      pixels.VideoLimits
}

// Complete gives the limits that s leaves at zero those of the training.
func (m Media) Complete(s data.Settings) data.Settings {
	images, videos := &s.Images, &s.Videos
	images.MaxTokens = cmp.Or(images.MaxTokens, m.ImageTokens)
	images.MinTokens = cmp.Or(images.MinTokens, min(m.ImageMinTokens, images.MaxTokens))
	videos.FPS = cmp.Or(videos.FPS, m.Videos.FPS)
	videos.MaxFrames = cmp.Or(videos.MaxFrames, m.Videos.MaxFrames)
	videos.FrameTokens = cmp.Or(videos.FrameTokens, m.Videos.FrameTokens)
	return s
}

// ParseRecord returns the record in the content of tokenizer_config.json. found is false if that has none, or a malformed one.
func ParseRecord(content []byte) (r Record, found bool) {
	var config map[string]json.RawMessage
	if json.Unmarshal(textfile.Decode(content), &config) != nil {
		return r, false
	}
	if found = json.Unmarshal(config[hfcache.RecordKey], &r) == nil; !found {
		r = Record{}
	}
	r.Scoring = r.Scoring.Migrated()
	r.ImageTokens = pixels.RecordedTokens(config, hfcache.ImageTokensKey)
	r.ImageMinTokens = pixels.RecordedTokens(config, pixels.MinTokensKey)
	r.Videos = pixels.RecordedVideoLimits(config)
	r.Thinking = chat.RecordedThinking(config)
	return r, found
}

// ReadRecord returns the record of the model or adapter in dir, which may be empty.
func ReadRecord(dir string) (r Record, found bool) {
	if dir == "" {
		return r, false
	}
	content, _ := os.ReadFile(filepath.Join(dir, hfcache.TokenizerConfigFile)) // a missing file has no record
	r, found = ParseRecord(content)
	r.addFromRun(dir)
	return r, found
}

// addFromRun completes r from the run.json beside dir, and reports whether that added anything.
// Up to v0.12, only the run recorded these fields.
func (r *Record) addFromRun(dir string) bool {
	if name := filepath.Base(dir); name != "model" && name != "adapter" && !strings.HasPrefix(name, "checkpoint_") {
		return false
	}
	var run struct {
		Data struct{ Serving record.Serving }
	}
	content, _ := os.ReadFile(filepath.Join(dir, "..", "run.json"))
	_ = json.Unmarshal(content, &run) // an unreadable record adds nothing
	s, before := run.Data.Serving, *r
	r.HiddenTokens = r.HiddenTokens || s.SpecialTokens
	r.HasSystem = r.HasSystem || s.System != ""
	r.ThinkTags = cmp.Or(r.ThinkTags, s.ThinkTags)
	r.CallsTools = r.CallsTools || s.ToolFormat != ""
	if r.StopTokens == nil && s.Answers != "free text" {
		r.Answers = cmp.Or(r.Answers, s.Answers)
	}
	return !reflect.DeepEqual(*r, before)
}

// Migration returns the keys of tokenizer_config.json with which a copy of dir keeps what only its run has recorded, or nil.
func Migration(dir string) map[string]any {
	content, _ := os.ReadFile(filepath.Join(dir, hfcache.TokenizerConfigFile)) // a missing file has no record
	if r, found := ParseRecord(content); found && r.addFromRun(dir) {
		return map[string]any{hfcache.RecordKey: r}
	}
	return nil
}

// storedKeys returns the keys of tokenizer_config.json that store r; nil removes that of an earlier stage. The limits of
// media that r lacks stay as they are. The thinking mode is not among them, since an export also writes it to its chat template.
func (r Record) storedKeys() map[string]any {
	fields := map[string]any{hfcache.RecordKey: nil}
	if r.ImageTokens > 0 {
		fields[hfcache.ImageTokensKey] = r.ImageTokens
		fields[pixels.MinTokensKey] = nil
		if r.ImageMinTokens > 0 {
			fields[pixels.MinTokensKey] = r.ImageMinTokens
		}
	}
	if r.Videos != (pixels.VideoLimits{}) {
		fields[pixels.VideoKey] = r.Videos
	}
	r.Media, r.Thinking = Media{}, ""
	if !reflect.DeepEqual(r, Record{}) {
		fields[hfcache.RecordKey] = r
	}
	return fields
}
