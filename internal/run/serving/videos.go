package serving

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/gofsdp/gofsdp/internal/dataformat/requests"
)

func (m Model) hasVideos() bool { return m.Videos.FrameTokens > 0 }

// vLLMFlags returns VLLMFlags, and for videos the flag without which the server keeps only 32 frames.
func (m Model) vLLMFlags() []string {
	if !m.hasVideos() {
		return VLLMFlags(m.Data)
	}
	return append(VLLMFlags(m.Data), fmt.Sprintf(`--media-io-kwargs '{"video": {"num_frames": %d}}'`, m.Videos.MostFrames))
}

// framesCode follows videofile.Info.Choose and pixels.Processor.FrameGrid.
const framesCode = `import base64, io, math
from PIL import Image

def video_as_trained(source, fps=%v, max_frames=%d, side=%d, max_tokens=%d):
    if isinstance(source, list):
        frames = [Image.open(path).convert("RGB") for path in source + source[-1:] * (len(source) %% 2)]
        rate, total, indices = fps, len(frames), list(range(len(frames)))
    else:
        import av
        with av.open(source) as file:
            rate, total = float(file.streams.video[0].average_rate), sum(1 for _ in file.decode(video=0))
        count = int(min(max(total / rate * fps, 4), max_frames, total)) // 2 * 2
        indices = [round(i * (total - 1) / (count - 1)) for i in range(count)]
        with av.open(source) as file:
            frames = [f.to_image().rotate(f.rotation, expand=True) for i, f in enumerate(file.decode(video=0)) if i in indices]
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
	if !strings.Contains(code, requests.VideoURL) {
		return lines
	}
	variables := strings.NewReplacer(strconv.Quote(requests.VideoURL), "video_url", strconv.Quote(requests.VideoTimes), "video_times")
	return []string{
		fmt.Sprintf(framesCode, m.Videos.FPS, m.Videos.MaxFrames, m.TokenSide, m.Videos.FrameTokens),
		`video_url, video_times = video_as_trained("YOUR_VIDEO")`, "", variables.Replace(code),
	}
}
