package serving

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/gofsdp/gofsdp/internal/data/chat"
	"github.com/gofsdp/gofsdp/internal/data/pixels"
)

// VideoVersionNote names the transformers that gives a video the tokens and positions of training.
const VideoVersionNote = "Use transformers 5.27.1 or newer, also under vLLM: older releases can give a video other tokens or positions."

func (m Model) hasVideos() bool { return m.Videos.FrameTokens > 0 }

// VideoTrustNote explains the flag that the requests with videos need.
const VideoTrustNote = "vLLM 0.31 and newer accept the frames' times only with `--trust-request-mm-kwargs`; omit it for older releases. " +
	"It also lets clients raise the server's use of memory and time, so admit only trusted ones."

// VLLMVideoFlags returns the flags without which vLLM keeps only 32 frames, and refuses a request that has their times.
func VLLMVideoFlags(v pixels.VideoLimits) []string {
	return []string{fmt.Sprintf(`--media-io-kwargs '{"video": {"num_frames": %d}}'`, v.MostFrames), "--trust-request-mm-kwargs"}
}

func (m Model) vLLMFlags() []string {
	if !m.hasVideos() {
		return VLLMFlags(m.Data)
	}
	return append(VLLMFlags(m.Data), VLLMVideoFlags(m.Videos)...)
}

// framesCode follows package videofile's scan and Choose, and package pixels' frames and FrameGrid.
const framesCode = `import base64, bisect, io, math, statistics, struct
from PIL import Image, ImageOps

def upright(frame, aspect):
    image, matrix = frame.to_image(), frame.side_data.get("DISPLAYMATRIX")
    if 1.05 < max(aspect, 1 / aspect) <= 4:
        image = image.resize((math.ceil(image.width * aspect), image.height), Image.BICUBIC)
    a, b, _, c, d = struct.unpack_from("5i", bytes(matrix)) if matrix else (1, 0, 0, 0, 1)
    if abs(b) > abs(a):
        image, a, d = image.transpose(Image.TRANSPOSE), c, b
    image = ImageOps.mirror(image) if a < 0 else image
    return ImageOps.flip(image) if d < 0 else image

def video_as_trained(source, fps=%v, max_frames=%d, side=%d, max_tokens=%d):
    if isinstance(source, list):
        frames = [ImageOps.exif_transpose(Image.open(path)).convert("RGBA") for path in source + source[-1:] * (len(source) %% 2)]
        frames = [Image.alpha_composite(Image.new("RGBA", f.size, "white"), f).convert("RGB") for f in frames]
        rate, total, indices = fps, len(frames), list(range(len(frames)))
    else:
        import av
        with av.open(source) as file:
            stream = file.streams.best("video")
            rate, tick, shown = float(stream.average_rate or 0), float(stream.time_base), [f.time for f in file.decode(stream)]
            origin, aspect = min((file.start_time or 0) / av.time_base, shown[0]), float(stream.sample_aspect_ratio or 1)
            has_times = file.format.name != "avi" and stream.codec_context.name != "vp8"
        total, measured = len(shown), (len(shown) - 1) / (max(shown) - min(shown))
        if not rate or rate * tick == 1 and rate > 1.5 * measured:  # the header gives only the unit of time
            rate = measured
        varies = max(abs(t - shown[0] - i / rate) for i, t in enumerate(shown)) > 0.5
        if resampled := has_times and (varies or shown[0] - origin > 0.5):  # to the times of a player
            if varies:
                rate = min(max(rate, 1 / statistics.median_high(b - a for a, b in zip(shown, shown[1:]))), 120)
            total = round((shown[-1] - origin) * rate) + 1
        count = int(min(max(total / rate * fps, 4), max_frames, total)) // 2 * 2
        indices = [round(i * (total - 1) / (count - 1)) for i in range(count)]
        places = [max(bisect.bisect_left(shown, origin + (i + 0.5) / rate) - 1, 0) if resampled else i for i in indices]
        with av.open(source) as file:
            taken = {i: upright(f, aspect) for i, f in enumerate(file.decode(file.streams.best("video"))) if i in places}
        frames = [taken[i] for i in places]
    grid = [round(n / side) for n in frames[0].size]
    if math.prod(grid) > max_tokens:
        shrink = math.sqrt(math.prod(frames[0].size) / (max_tokens * side * side))
        grid = [math.floor(n / shrink / side) for n in frames[0].size]
    encoded = []
    for frame in frames:
        jpeg = io.BytesIO()
        frame.resize([side * max(n, 1) for n in grid], Image.BICUBIC).save(jpeg, "JPEG", quality=95)
        encoded.append(base64.b64encode(jpeg.getvalue()).decode())
    times = {"fps": rate, "frames_indices": indices, "total_num_frames": total, "num_frames": len(indices)}
    return "data:video/jpeg;base64," + ",".join(encoded), {"video": times}
`

// withVideoCode completes the lines of clientCode for a request with a video.
func (m Model) withVideoCode(lines []string) []string {
	code := strings.Join(lines, "\n")
	if !strings.Contains(code, chat.VideoURL) {
		return lines
	}
	variables := strings.NewReplacer(strconv.Quote(chat.VideoURL), "video_url", strconv.Quote(chat.VideoTimes), "video_times")
	return []string{
		fmt.Sprintf(framesCode, m.Videos.FPS, m.Videos.MaxFrames, m.TokenSide, m.Videos.FrameTokens),
		`video_url, video_times = video_as_trained("YOUR_VIDEO")`, "", variables.Replace(code),
	}
}
