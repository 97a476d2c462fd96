package pixels

import (
	"encoding/json"
	"maps"
	"strings"

	"github.com/gofsdp/gofsdp/internal/storage/hfcache"
)

// VideoKey, in tokenizer_config.json, has the VideoLimits that a model was trained with.
const VideoKey = "gofsdp_videos"

// VideoLimits are the keys of data.videos.
type VideoLimits struct {
	FPS         float64 `json:"fps"`
	MaxFrames   int     `json:"max_frames"`
	FrameTokens int     `json:"frame_tokens"`
	// MostFrames is at least MaxFrames, and covers the longer videos that rows gave as lists or with nframes.
	MostFrames int `json:"most_frames"`
}

// RecordedVideoLimits returns the value of VideoKey, or zeros if it is missing or malformed.
func RecordedVideoLimits(tokenizerConfig map[string]json.RawMessage) (l VideoLimits) {
	if json.Unmarshal(tokenizerConfig[VideoKey], &l) != nil || !(l.FPS > 0) || l.MaxFrames < 2 || l.FrameTokens < 1 {
		return VideoLimits{}
	}
	l.MostFrames = max(l.MostFrames, l.MaxFrames)
	return l
}

const videoFile, nestedVideoKey = "video_preprocessor_config.json", "video_processor"

// TrainedFiles is FilesWithLimits for a model whose tokenizer_config.json records the limits of its training.
func (p Processor) TrainedFiles(
	read FileReader, dir string, maxTokens int, tokenizerConfig map[string]json.RawMessage,
) (map[string][]byte, error) {
	files, err := p.WithMaxTokens(maxTokens).WithMinTokens(RecordedTokens(tokenizerConfig, MinTokensKey)).FilesWithLimits(read, dir)
	if l := RecordedVideoLimits(tokenizerConfig); err == nil && l != (VideoLimits{}) {
		p.limitVideos(files, l)
	}
	return files, err
}

// limitVideos changes a processor's files so that transformers sizes frames as FrameGrid does.
func (p Processor) limitVideos(files map[string][]byte, l VideoLimits) {
	var outer, nested, own, images object
	for name, o := range map[string]*object{nestedFile: &outer, videoFile: &own, hfcache.PreprocessorFile: &images} {
		_ = json.Unmarshal(files[name], o) // nil if the file is missing
	}
	_ = json.Unmarshal(outer[nestedVideoKey], &nested) // likewise
	classes := string(own["video_processor_type"]) + string(nested["video_processor_type"]) +
		string(images["processor_class"]) + string(outer["processor_class"])
	side := p.tokenSide()
	least, most := side*side, l.FrameTokens*side*side
	changes := map[string]any{
		"fps": l.FPS, "max_frames": l.MaxFrames, "image_mean": p.Mean, "image_std": p.Std,
		"patch_size": p.PatchSize, "merge_size": p.MergeSize, "temporal_patch_size": p.TemporalPatchSize,
		"video_processor_type": "Qwen2VLVideoProcessor",
	}
	if strings.Contains(classes, "Qwen3") { // its size is that of the whole video
		changes["video_processor_type"] = "Qwen3VLVideoProcessor"
		changes["cap_pixels_per_frame"], changes["max_video_tokens"] = true, l.FrameTokens
		most *= l.MostFrames
	}
	changes["size"] = map[string]int{"shortest_edge": least, "longest_edge": most}
	limited := func(settings object) json.RawMessage {
		changed := object{}
		maps.Copy(changed, settings)
		for key, value := range changes {
			changed[key] = encodeJSON(value)
		}
		if changed["min_pixels"] != nil || changed["max_pixels"] != nil { // they override the size
			changed["min_pixels"], changed["max_pixels"] = encodeJSON(least), encodeJSON(most)
		}
		return encodeJSON(changed)
	}
	files[videoFile] = limited(own)
	if nested != nil {
		outer[nestedVideoKey] = limited(nested)
		files[nestedFile] = encodeJSON(outer)
	}
}
