package videofile

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/data/pixels"
)

// Clip is the chosen frames of a file, at the size that the model sees.
type Clip struct {
	Path          string
	Info          Info
	Indices       []int // ascending
	Width, Height int   // upright, after resizing
}

func (c Clip) bytes() int { return 3 * c.Width * c.Height * len(c.Indices) }

// Check returns an error that IsBadFile if the resized frames do not fit in the cache.
func (c Clip) Check() error {
	if limit := defaultLimits.cacheBytes; c.bytes() > limit {
		return badFilef("the video's %d frames of %dx%d pixels take more than the limit of %s; lower data.videos.frame_tokens or max_frames",
			len(c.Indices), c.Width, c.Height, text.Bytes(int64(limit)))
	}
	return nil
}

// Probe returns an error that IsBadFile unless one of a clip's frames can be decoded. It is much cheaper than Frames.
func (d *Decoder) Probe(ctx context.Context, c Clip) error {
	key := c.key()
	if _, known := d.decodable.Load(key); known || c.Indices[0] == 0 && !c.Info.BadStart { // the scan has decoded that frame
		return nil
	}
	r, err := d.children.call(ctx, c.request("probe"), nil)
	if err == nil && r.Problem != "" {
		return undecodable(r.Problem)
	} else if err == nil {
		d.decodable.Store(key, true)
	}
	return err
}

func (c Clip) request(op string) request {
	return request{Op: op, Path: []byte(c.Path), Indices: c.Indices, FirstTime: c.Info.FirstTime, Timeline: c.Info.Timeline}
}

func undecodable(problem string) error {
	return badFilef("none of the chosen frames can be decoded, because the video is damaged (%.200q); replace it", problem)
}

// Frames returns an image for each of c.Indices, with three bytes per pixel, row after row. Callers share them, and must
// not write to them. The last good frame replaces each damaged one. It is an error if there is none.
func (d *Decoder) Frames(c Clip) ([][]byte, error) {
	if err := c.Check(); err != nil {
		return nil, fmt.Errorf("%s: %w", c.Path, err)
	}
	return d.cache.get(c)
}

// Prefetch announces the clips that Frames will get next, in order, in place of the last announcement. The first Ahead
// of those that remain are decoded in the background, as far as they fit in the cache.
func (d *Decoder) Prefetch(clips []Clip) { d.cache.announce(clips) }

func (d *Decoder) decode(ctx context.Context, c Clip) ([][]byte, error) {
	if err := d.verify(ctx, c.Path, c.Info); err != nil {
		return nil, err
	}
	frames := make([][]byte, len(c.Indices))
	r, err := d.children.call(ctx, c.request("decode"), func(index int, frame pixels.Raw) {
		frame.Orientation = c.Info.Orientation
		resized := frame.Resize(c.Width, c.Height)
		if &resized[0] == &frame.RGB[0] {
			resized = slices.Clone(resized)
		}
		for k, _ := slices.BinarySearch(c.Indices, index); k < len(frames) && c.Indices[k] == index; k++ {
			frames[k] = resized
		}
	})
	if err != nil && !IsBadFile(err) {
		return nil, fmt.Errorf("%s: %w", c.Path, err)
	}
	if err := d.verify(ctx, c.Path, c.Info); err != nil {
		return nil, err
	}
	problem := cmp.Or(r.Problem, "frames are missing")
	good := slices.IndexFunc(frames, func(f []byte) bool { return f != nil })
	if good < 0 || errors.Is(err, errSlow) { // a slow file may be intact
		return nil, fmt.Errorf("%s: %w", c.Path, cmp.Or(err, undecodable(problem)))
	}
	repeated := fillGaps(frames, frames[good])
	if warn := d.count(c.Path, repeated, r.Seconds); warn != nil {
		cause := cmp.Or(err, fmt.Errorf("the video is damaged (%.200q); replace it", problem))
		warn(text.Safef("%s: %d of its %d chosen frames repeat the last good one, because %v", c.Path, repeated, len(frames), cause))
	}
	return frames, nil
}

// fillGaps replaces each nil frame by the one before it, or else by first.
func fillGaps(frames [][]byte, first []byte) (gaps int) {
	last := first
	for k := range frames {
		if frames[k] == nil {
			frames[k] = last
			gaps++
		}
		last = frames[k]
	}
	return gaps
}

// count adds a clip to the statistics. It returns the function to warn with if this is the file's first damage.
func (d *Decoder) count(path string, repeated int, cpuSeconds float64) (warn func(string)) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.stats.Decoded++
	d.stats.CPU += time.Duration(cpuSeconds * float64(time.Second))
	if repeated == 0 {
		return nil
	}
	d.stats.Damaged++
	d.stats.Repeated += repeated
	if d.warned[path] || d.warn == nil {
		return nil
	}
	d.warned[path] = true
	return d.warn
}
