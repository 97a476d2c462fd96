package preflight

import (
	"fmt"
	"io"

	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/batch/imagefeed"
	"github.com/gofsdp/gofsdp/internal/data/videofile"
)

const (
	// decodedPixelsPerSecond is about what one core achieves on H.264 in 1080p at 6 Mb/s.
	decodedPixelsPerSecond = 400e6
	// A decoder took 75 MB at 1080p, and 270 MB at 4K.
	decoderBaseBytes, decoderBytesPerPixel = 10e6, 31
)

// writeDecoding prices the decoding of video files, which the plan's time and memory leave out.
// stepSeconds is 0 if it was not predicted.
func writeDecoding(w io.Writer, d imagefeed.Decoding, rowsPerRank, stepSeconds float64) {
	if d.ClipPixels == 0 {
		return
	}
	seconds := rowsPerRank * d.Share * d.ClipPixels / decodedPixelsPerSecond
	memory := videofile.CacheBytes + videofile.Ahead*(decoderBaseBytes+decoderBytesPerPixel*int64(d.FramePixels))
	fmt.Fprintf(w, "video decoding: each rank also needs about %.2g CPU-seconds per step, and up to %s of RAM\n", seconds, text.Bytes(memory))
	if stepSeconds > 0 && seconds > stepSeconds {
		fmt.Fprintf(w, "note: steps wait for decoding unless each rank has %.1f free cores, of which it uses at most %d%s\n",
			seconds/stepSeconds, videofile.Ahead, text.Remedies(videofile.ScaleAdvice, "lower data.videos.max_frames"))
	}
}
