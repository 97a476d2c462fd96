package recipe

import (
	"cmp"
	"strconv"

	"github.com/gofsdp/gofsdp/internal/base/textfile"
	"github.com/gofsdp/gofsdp/internal/data/pixels"
	"github.com/gofsdp/gofsdp/internal/data/videofile"
)

const (
	fpsKey         = "data.videos.fps"
	maxFramesKey   = "data.videos.max_frames"
	frameTokensKey = "data.videos.frame_tokens"
)

// The defaults of qwen-vl-utils 0.0.14. The limits of tokens are for a pair of frames, and for a whole video.
const (
	utilsFPS, utilsMinFrames, utilsMaxFrames         = 2.0, 4, 768
	utilsMinTokens, utilsMaxTokens, utilsVideoTokens = 128, 768, 115_200
)

// findVideos is findImages for videos, and follows it.
func (d *dataset) findVideos(column string, roots ...string) {
	facts := d.rows.columns[column]
	if d.rows.videos = facts.filled > 0; d.rows.videos {
		d.videoColumn = column
		d.findRoot(facts, roots)
	}
}

// carryVideoColumn sets the column of videos, which all datasets share.
func (r *Recipe) carryVideoColumn() {
	column := ""
	for _, d := range r.allDatasets() {
		switch column = cmp.Or(column, d.videoColumn); {
		case d.rows.audio:
			r.fail(d.key, "the rows of %s have audio, which is not supported", d.path)
		case !d.rows.videos:
		case d.videoColumn == "":
			r.fail(d.key, "the rows of %s have videos, which %s does not read; run init without the recipe", d.path, r.trainer.Name)
		case !r.model.HasVision:
			r.fail(d.key, "the rows have videos, but %s reads only text", r.model.Name)
		case d.videoColumn != column:
			r.fail(d.key, "%s has its videos in %.40q, and another dataset in %.40q; rename one of the columns", d.path, d.videoColumn, column)
		default:
			r.set("data.videos.column", column, "as "+r.trainer.Name+" reads the rows of "+d.key)
		}
	}
	for _, d := range r.allDatasets() {
		if d.videoColumn == "" && d.filled(column) != "" {
			r.differs(d.key, "the column %s of %s is read as videos, as in the other datasets", column, d.path)
		}
	}
}

// videoTokenPixels returns the pixels of a frame that one token covers, or 0 if the job has no videos.
func (r *Recipe) videoTokenPixels() int {
	if !r.model.HasVision || !r.rows().videos {
		return 0
	}
	p, _ := pixels.ReadProcessor(textfile.Read, r.model.Dir) // reading the rows reports an error
	return p.PatchSize * p.MergeSize * p.PatchSize * p.MergeSize
}

// setMaxFrames keeps a trainer's limit within ours.
func (r *Recipe) setMaxFrames(n int, key, origin string) {
	allowed := max(min(n, videofile.MaxChosen), 2)
	r.set(maxFramesKey, allowed, origin)
	if allowed != n {
		r.differs(key, "a video file gives up to %d frames, not %d", allowed, n)
	}
}

func (llamaFactory) carryVideos(r *Recipe) {
	tokenPixels := r.videoTokenPixels()
	if tokenPixels == 0 {
		return
	}
	r.carry(fpsKey, r.number("video_fps"), "video_fps")
	r.setMaxFrames(r.whole("video_maxlen"), "video_maxlen", r.origin("video_maxlen"))
	r.carry(frameTokensKey, max(r.whole("video_max_pixels")/tokenPixels, 1), "video_max_pixels")
	r.differs("video_fps", "the chosen frames can differ: their number is even and at least 4, and their indices are rounded, "+
		"whereas LLaMA-Factory takes any number and truncates the indices")
	r.differs("video_max_pixels", "LLaMA-Factory resizes a frame twice, so it can differ by a row and a column of tokens")
	if r.whole("video_min_pixels") > tokenPixels {
		r.differs("video_min_pixels", "small frames are not enlarged")
	}
}

// carryVideos follows carryImageLimits, which adds model_kwargs to the environment.
func (swift) carryVideos(r *Recipe) {
	tokenPixels := r.videoTokenPixels()
	if tokenPixels == 0 {
		return
	}
	variable := func(name string, fallback float64) (float64, string) {
		written := r.getenv(name)
		if written == "" {
			return fallback, "ms-swift's default for " + name
		}
		x, err := strconv.ParseFloat(written, 64)
		if err != nil || !(x >= 0 && x < 1e12) {
			r.fail("model_kwargs", "%s is %.40q; write a positive number", name, written)
			x = fallback
		}
		return x, "from " + name
	}
	tokens := func(bound string, fallback float64) (int, string) {
		if name := "VIDEO_" + bound + "_PIXELS"; r.getenv(name) != "" && r.getenv("VIDEO_"+bound+"_TOKEN_NUM") == "" {
			n, origin := variable(name, 0)
			return int(n) / tokenPixels, origin
		}
		n, origin := variable("VIDEO_"+bound+"_TOKEN_NUM", fallback)
		return int(n), origin
	}
	fps, origin := variable("FPS", utilsFPS)
	r.set(fpsKey, fps, origin)
	frames, origin := variable("FPS_MAX_FRAMES", utilsMaxFrames)
	r.setMaxFrames(int(frames), "", origin)
	if n, _ := variable("FPS_MIN_FRAMES", utilsMinFrames); n != utilsMinFrames {
		r.differs("", "a short video file gives %d frames, whatever FPS_MIN_FRAMES is", utilsMinFrames)
	}
	least, _ := tokens("MIN", utilsMinTokens)
	most, origin := tokens("MAX", utilsMaxTokens)
	if floor := least * 105 / 100; most < floor {
		most, origin = floor, origin+", which qwen-vl-utils raises to 5% above VIDEO_MIN_TOKEN_NUM"
	}
	r.setFrameTokens(least, most, origin)
}

func (verl) carryVideos(r *Recipe) {
	if r.videoTokenPixels() > 0 {
		const origin = "the default of qwen-vl-utils, as in verl"
		r.set(fpsKey, utilsFPS, origin)
		r.set(maxFramesKey, utilsMaxFrames, origin)
		r.setFrameTokens(utilsMinTokens, utilsMaxTokens, origin)
	}
}

func (easyR1) carryVideos(r *Recipe) {
	if tokenPixels := r.videoTokenPixels(); tokenPixels > 0 {
		r.carry(fpsKey, r.number("data.video_fps"), "data.video_fps")
		r.set(maxFramesKey, utilsMaxFrames, "the default of qwen-vl-utils, as in EasyR1")
		least := r.whole("data.min_pixels") / tokenPixels
		most := min(r.whole("data.max_pixels")/tokenPixels, max(utilsMaxTokens, least*105/100))
		r.setFrameTokens(least, most, r.origin("data.max_pixels")+", within the limit of qwen-vl-utils")
	}
}

// setFrameTokens is for a trainer that uses qwen-vl-utils, which chooses our frames, but may size them otherwise.
func (r *Recipe) setFrameTokens(least, most int, origin string) {
	most = max(most, 1)
	r.set(frameTokensKey, most, origin)
	if least > 1 {
		r.differs("", "frames below %d tokens are not enlarged, whereas %s enlarges them", least, r.trainer.Name)
	}
	if frames := 2 * utilsVideoTokens / most; frames < int(r.job.number(maxFramesKey)) {
		r.differs("", "a video of more than %d frames keeps their size, whereas %s shrinks them", frames, r.trainer.Name)
	}
}
