package videofile

import (
	"fmt"
	"math"
)

// Sampling says which frames of a file to take.
type Sampling struct {
	FPS        float64  // frames per second to take
	MaxFrames  int      // caps the frames that FPS gives
	Count      int      // replaces those two, unless it is 0
	Start, End *float64 // of a segment, in seconds; nil for the file's own

	MaxDecodedPixels float64 // as in Options
}

// Choice is the frames that a Sampling takes.
type Choice struct {
	Indices []int   // an even number, ascending, counted from the start of the file
	Rate    float64 // those frames over the segment's duration
}

// minFrames is the least that FPS takes of a file that has as many.
const minFrames = 4

// Choose follows smart_nframes and calculate_video_frame_range of qwen-vl-utils 0.0.14. Its errors are IsBadFile.
func (i Info) Choose(s Sampling) (Choice, error) {
	duration := float64(i.Frames) / i.Rate
	position := func(seconds float64) float64 { return max(0, min(seconds, duration)) * i.Rate }
	first, last := 0, i.Frames-1
	if s.Start != nil {
		first = int(math.Ceil(position(*s.Start)))
	}
	if s.End != nil {
		last = min(last, int(math.Floor(position(*s.End))))
	}
	if first >= last {
		return Choice{}, badFilef("the segment has fewer than two frames of the video, which lasts %.2f s; correct video_start and video_end", duration)
	}
	total := last - first + 1
	n := int(min(max(float64(total)/i.Rate*s.FPS, minFrames), float64(s.MaxFrames), float64(total))) &^ 1
	key := "data.videos.max_frames"
	if s.Count != 0 {
		n, key = 2*int(math.RoundToEven(float64(s.Count)/2)), "nframes"
	}
	if most := min(total, MaxChosen); n < 2 || n > most {
		return Choice{}, badFilef("%d frames were requested, but the video allows 2 to %d; correct %s", n, most, key)
	}
	if pixels, l := i.DecodedPixels(first, last, n), limitsFor(s.MaxDecodedPixels); pixels > l.decodedPixels {
		return Choice{}, badFilef("%s, take fewer frames, or %s", tooMuchDecoding(pixels, l), convertAdvice)
	}
	return Choice{evenlySpaced(first, last, n), float64(n) / float64(total) * i.Rate}, nil
}

// DecodedPixels estimates the work for n frames from first to last. Each is decoded from the key frame before it.
func (i Info) DecodedPixels(first, last, n int) float64 {
	return min(float64(n)*i.KeyDistance, float64(last-first+1)+i.KeyDistance, float64(last+1)) * float64(i.Width*i.Height)
}

func tooMuchDecoding(pixels float64, l limits) string {
	return fmt.Sprintf("reading the video would decode %.3g billion pixels, more than the limit of %.3g billion; "+
		"raise data.videos.decode_gigapixels", pixels/1e9, l.decodedPixels/1e9)
}

// evenlySpaced is torch.linspace(first, last, n).round(), which counts from the nearer end with a fused multiply-add in f32.
// Exact arithmetic would choose some other frames of long files.
func evenlySpaced(first, last, n int) []int {
	step := float64(float32(last-first) / float32(n-1))
	indices := make([]int, n)
	for k := range indices {
		at := float64(first) + step*float64(k)
		if k >= n/2 {
			at = float64(last) - step*float64(n-1-k)
		}
		indices[k] = int(math.RoundToEven(float64(float32(at))))
	}
	return indices
}
