package initconfig

import (
	"context"
	"errors"

	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/data/sample"
	"github.com/gofsdp/gofsdp/internal/fetch"
	"github.com/gofsdp/gofsdp/internal/planner/autoplan"
	"github.com/gofsdp/gofsdp/internal/planner/defaults"
)

// measurement is what reading the data has found, beyond the draft's Data and the keys that describe it.
type measurement struct {
	columnChoice
	codeFailure error // of the tools or the environment on this machine
}

// measurer reads the data, and sets the keys that follow from its rows and their lengths.
type measurer struct {
	*draft
	measurement
	log func(string, ...any)
}

// describeImages explains the limit that has sized the images of d, and so the sequences.
func (ms *measurer) describeImages(d *data.Data) {
	ms.describeVideos(d)
	if t := d.Images; t.Len() > d.Stats.Videos {
		var n, sum, largest int
		for i := range t.Len() {
			if m := t.At(i); m.Video == nil {
				n, sum, largest = n+1, sum+m.Tokens(), max(largest, m.Tokens())
			}
		}
		if d.Stats.Videos == 0 {
			largest = t.MaxTokens() // also of those that episodes add
		}
		cost := "loses detail"
		if f, _ := t.Format(); f.PixelBoxes && ms.cfg.Data.Images.Coordinates == "" {
			cost += " and misplaces any boxes, which are in pixels"
		}
		ms.set("data.images.max_tokens", ms.cfg.Data.Images.MaxTokens, "%s, mean %d and largest %d tokens; a lower limit is faster, but %s",
			text.Count(n, "image"), sum/n, largest, cost)
	}
}

// open makes the first reading.
func (ms *measurer) open(ctx context.Context) (*data.Data, error) {
	if ms.cfg.Train.Generates() {
		return ms.openPrompts(ctx, ms.Reader)
	}
	if ms.cfg.Data.ChatTemplate != "" {
		ms.explain("data.chat_template", "formats the chats, and is exported with the model")
	}
	d, err := ms.openWithTemplates(ctx, ms.Reader)
	if err != nil && ms.undecided != nil && ctx.Err() == nil {
		return nil, ms.undecided // the user has never seen the guess that failed
	} else if err != nil {
		return nil, err
	}
	ms.fitRecipe(d, sample.ScaleOf(ctx).Sampled())
	return d, nil
}

// describe follows the last reading. It explains the data's keys, and chooses the task and the samples.
func (ms *measurer) describe(ctx context.Context) {
	r, d := ms.Reader, ms.Data
	if ms.cfg.Train.Generates() {
		ms.describePrompts()
		return
	}
	sampled := ms.cfg
	sampled.Data = r.Settings
	if !ms.fixed["train.sample.held_out"] {
		sampled.Train.Sample.HeldOut = defaults.MaxSamples
	}
	ms.Volume = autoplan.MeasureVolume(ctx, sampled, d)
	if n := ms.Volume.Samples.Count; n > 0 {
		ms.set("train.sample.held_out", n, defaults.SamplesReason)
	}
	ms.notePlainPrompts(d)
	ms.describeData(d)
	ms.describeImages(d)
}

// findRows downloads the data, and chooses its columns.
func (ms *measurer) findRows(ctx context.Context) (err error) {
	switch generates := ms.cfg.Train.Generates(); {
	case generates && ms.cfg.Data.Tokenizer == data.TokenizerTrain:
		return exit.User(errors.New(ms.grpoFlag() + ": GRPO needs a pretrained model with its own tokenizer; name one with --model"))
	case !generates && ms.cfg.Data.Random():
		return exit.User(errors.New("--data: random tokens have nothing to measure; name a dataset, or run gofsdp init without flags"))
	}
	if err := ms.NewReader(ms.log); err != nil {
		return err
	}
	if err := fetch.Data(ctx, &ms.Reader.Settings, nil, ms.log); err != nil {
		return err
	}
	ms.columnChoice, err = findColumns(ctx, ms.draft)
	return err
}

// describeData explains data.path, or each source.
func (ms *measurer) describeData(d *data.Data) {
	size := ms.withValidation(ms.Size())
	if len(ms.cfg.Data.Sources) == 0 {
		ms.explain("data.path", "%s", size)
		return
	}
	ms.explain("data.sources", "%s; limit or repeat changes a source's share", size)
	for i, source := range d.Sources() {
		ms.explain(sourceKey(i, "path"), "%s%.1f%% of the trained tokens", ms.About(), 100*source.Share)
	}
}

// withValidation marks a size of the data that includes the rows of data.validation.
func (ms *measurer) withValidation(size string) string {
	if len(ms.cfg.Data.Validation) > 0 {
		return size + ", including data.validation"
	}
	return size
}

// describeVideos explains the limits that have sized the videos of d, and so the sequences.
func (ms *measurer) describeVideos(d *data.Data) {
	if d.Stats.Videos == 0 {
		return
	}
	s := ms.cfg.Data.Videos
	var sum, largest, capped int
	for i := range d.Images.Len() {
		if m := d.Images.At(i); m.Video != nil {
			sum, largest = sum+m.Tokens(), max(largest, m.Tokens())
			if m.Video.Frames == nil && len(m.Video.Indices) == s.MaxFrames-s.MaxFrames%2 {
				capped++
			}
		}
	}
	if files := d.Stats.VideoFiles; files > 0 {
		ms.set("data.videos.files", true, "a cluster gets PyAV to decode them")
		ms.set("data.videos.fps", s.FPS, "frames per second to take; fast motion needs more")
		ms.set("data.videos.max_frames", s.MaxFrames, "%d of %s reach this limit, and so get fewer frames per second", capped, text.Count(files, "file"))
	} else {
		ms.set("data.videos.fps", s.FPS, "the rate at which the listed frames were taken")
	}
	ms.set("data.videos.frame_tokens", s.FrameTokens, "per pair of frames; %s, mean %d and largest %d tokens; a lower limit is faster, but loses detail",
		text.Count(d.Stats.Videos, "video"), sum/d.Stats.Videos, largest)
}
