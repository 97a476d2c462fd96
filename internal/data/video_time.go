package data

import (
	"bytes"
	"cmp"
	"fmt"
	"math"
	"slices"

	"github.com/tidwall/gjson"

	"github.com/gofsdp/gofsdp/internal/base/imageid"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/data/boxes"
	"github.com/gofsdp/gofsdp/internal/storage/hfcache"
	"github.com/gofsdp/gofsdp/model/visionfamily"
)

// videoTiming is how a model is told the times of a video's pairs of frames.
type videoTiming struct {
	time            visionfamily.VideoTime
	tokensPerSecond float64
	maxPositions    int
}

// visionDesign describes the model in dir. An adapter has no config.json, so its processor's class decides.
func visionDesign(dir string) visionfamily.Design {
	read, family := hfcache.Reader(dir), hfcache.ModelType(dir)
	for _, known := range [][2]string{{visionfamily.Qwen25VL, `"Qwen2_5_VLProcessor"`}, {visionfamily.Qwen2VL, `"Qwen2VLProcessor"`}} {
		namesClass := func(file string) bool { return bytes.Contains(read(file), []byte(known[1])) }
		if family == "" && slices.ContainsFunc(hfcache.ProcessorFiles, namesClass) {
			family = known[0]
		}
	}
	return visionfamily.Of(family)
}

// readVideoTiming reads the model in dir, with transformers' defaults.
func readVideoTiming(dir string) videoTiming {
	config := gjson.ParseBytes(hfcache.Reader(dir)(hfcache.ConfigFile))
	positions := cmp.Or(config.Get("text_config.max_position_embeddings").Int(), config.Get("max_position_embeddings").Int(), 32768)
	return videoTiming{
		time:            visionDesign(dir).VideoTime,
		tokensPerSecond: cmp.Or(config.Get("vision_config.tokens_per_second").Num, 4),
		maxPositions:    int(positions),
	}
}

// times returns Video.Times for frames that are sampled at that rate. It rounds to f32 where transformers does.
func (t videoTiming) times(pairs int, sampledRate float64) ([]int, error) {
	step := float32(1)
	switch t.time {
	case visionfamily.Timestamps:
		return nil, nil
	case visionfamily.TimeInSeconds:
		step = float32(t.tokensPerSecond) * float32(2/sampledRate)
	}
	times := make([]int, pairs)
	for k := 1; k < pairs; k++ {
		at := math.Floor(float64(float32(float32(k) * step)))
		if !(at >= 0 && at < float64(t.maxPositions)) {
			return nil, fmt.Errorf("its times take more than the model's %d positions (max_position_embeddings); use a shorter segment", t.maxPositions)
		}
		times[k] = int(at)
	}
	return times, nil
}

// timestamp returns the text before a pair of frames, for a model without Times.
func (v *Video) timestamp(pair int) string {
	return fmt.Sprintf("<%.1f seconds>", (float64(v.Indices[2*pair])/v.Rate+float64(v.Indices[2*pair+1])/v.Rate)/2)
}

// spanAudit finds the answers whose time spans lie outside the times that the model is given.
type spanAudit struct {
	videos   int // rows with one
	outside  tally
	reversed int // rows whose pairs are probably points
}

func (a *spanAudit) add(d *document) {
	if len(d.images) != 1 || !isVideo(d.images[0]) {
		return
	}
	a.videos++
	v := d.images[0].Video
	from, to := float64(v.Indices[0])/v.Rate, float64(v.Indices[len(v.Indices)-1])/v.Rate
	if v.Times != nil { // positions count from the first frame
		from, to = 0, to-from
	}
	margin := 1 + (to-from)/float64(len(v.Indices)-1) // a label may be rounded, and the last frame lasts as long as the others
	spans := boxes.Spans(d.Answer())
	if slices.ContainsFunc(spans, boxes.Span.IsReversed) {
		a.reversed++
	} else if i := slices.IndexFunc(spans, func(s boxes.Span) bool { return s.Start < from-margin || s.End > to+margin }); i >= 0 {
		example := fmt.Sprintf("%g to %g for frames from %.1f to %.1f s in %s", spans[i].Start, spans[i].End, from, to, d.Row.Where())
		a.outside.merge(tally{1, example})
	}
}

func (r columnReport) reportSpans(a spanAudit) {
	if 2*(a.outside.rows-a.reversed) > a.videos {
		log := r.forNewRuns(r.settings).gate(AllowWrongUnit)
		a.outside.report(log, "warning: a time span is outside the times of its frames", text.Count(a.videos, "row"),
			"give the spans in those seconds, or set data.videos.fps to the rate of lists and folders of frames")
	}
}

// checkPositions rejects a sequence of that many tokens whose videos' times lead beyond the model's positions.
func (t *ImageTable) checkPositions(tokens int, images []rowImage) error {
	positions := tokens
	for _, m := range images {
		if v := m.Video; v != nil && v.Times != nil {
			_, advance := imageid.PairPositions(v.Times, m.pairs()-1, m.Rows, m.Columns)
			positions += advance - m.Tokens()
		}
	}
	if positions > tokens && positions > t.timing().maxPositions {
		return fmt.Errorf("the row's videos and text take %d positions, but the model has %d (max_position_embeddings); use shorter segments",
			positions, t.timing().maxPositions)
	}
	return nil
}
