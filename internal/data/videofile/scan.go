package videofile

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/gofsdp/gofsdp/internal/base/atomicfile"
	"github.com/gofsdp/gofsdp/internal/base/progress"
	"github.com/gofsdp/gofsdp/internal/data/pixels"
)

// Info is what a scan finds. It survives JSON.
type Info struct {
	Hash          [sha256.Size]byte // of the file
	Frames        int               // that a player shows
	Rate          float64           // their average number per second
	Width, Height int               // of the first frame, upright and with square pixels

	HDR         bool
	BadStart    bool      // the first frame may be undecodable
	Timeline    *Timeline // set if the frames are resampled
	PixelAspect float64   // a stored pixel's width over its height
	KeyDistance float64   // the mean number of frames that are decoded to get one
	Orientation int       // as in EXIF
	FirstTime   *int64    // the first frame's timestamp; nil if frames are found by counting
	Stamp       stamp
}

// stamp changes when a file is written or replaced, also by one with the same size and time of modification.
type stamp struct{ Size, Modified, Changed int64 }

func stampOf(path string, info fs.FileInfo) stamp {
	var stat unix.Stat_t
	_ = unix.Stat(path, &stat) // a file that has vanished gets another stamp
	return stamp{info.Size(), info.ModTime().UnixNano(), stat.Ctim.Nano()}
}

// Timeline resamples a file whose frames' times are more than maxDrift from index / Rate, because its rate varies or
// its pictures start after its sound. Info.Frames then counts the periods from the file's start.
type Timeline struct {
	Origin, Step float64 // in the stream's unit of time
}

// Within these, a file is read as by qwen-vl-utils.
const (
	maxDrift   = 0.5 // seconds
	maxStretch = 1.05
)

// IsAdjusted reports whether the file is resampled or stretched to look as in a player.
func (i Info) IsAdjusted() bool { return i.Timeline != nil || i.stretch() != 1 }

// stretch returns the factor by which a player widens the stored frames.
func (i Info) stretch() float64 {
	const maxAspect = 4 // a larger one is a damaged header
	if a := max(i.PixelAspect, 1/i.PixelAspect); a > maxStretch && a <= maxAspect {
		return i.PixelAspect
	}
	return 1
}

// Warnings returns how the model's view of a usable file differs from a player's.
func (i Info) Warnings() (warnings []string) {
	if i.HDR {
		warnings = append(warnings, "the video is HDR, and its colors are not tone-mapped, so they look pale; convert it to SDR")
	}
	return warnings
}

// Scan hashes a file, counts its frames and decodes the first. It ticks ctx's watchdog. Its errors omit the path.
func (d *Decoder) Scan(ctx context.Context, path string) (Info, error) {
	path, err := filepath.Abs(path)
	if err != nil {
		return Info{}, err
	}
	stat, err := os.Stat(path) // opening a pipe would block
	if err != nil {
		return Info{}, badFile{err}
	} else if !stat.Mode().IsRegular() {
		return Info{}, badFilef("it is not a regular file; name a video, or give a list of its frames")
	}
	before := stampOf(path, stat)
	stored := d.scanPath(path, before)
	if info, ok := loadScan(stored); ok {
		return info, nil
	}
	info, err := d.scan(ctx, path, before)
	if now, statErr := os.Stat(path); statErr != nil || stampOf(path, now) != before {
		return Info{}, fmt.Errorf("the video %w", ErrChanged)
	}
	if err == nil && stored != "" {
		storeScan(stored, info)
	}
	return info, err
}

func (d *Decoder) scan(ctx context.Context, path string, s stamp) (Info, error) {
	f, err := os.Open(path)
	if errors.Is(err, fs.ErrPermission) {
		return Info{}, badFile{err}
	} else if err != nil {
		return Info{}, err
	}
	defer f.Close()
	sized, err := checkContainer(f, s.Size)
	if err != nil {
		return Info{}, err
	}
	r, err := d.children.call(ctx, request{Op: "scan", Path: []byte(path)}, nil)
	if err == nil {
		err = d.checkScan(r, sized, endsWithZeros(f, s.Size))
	}
	if err != nil {
		return Info{}, err
	}
	info := r.Info
	width := int(math.Ceil(float64(r.Width) * info.stretch()))
	info.Width, info.Height = pixels.Raw{Width: width, Height: r.Height, Orientation: info.Orientation}.UprightSize()
	info.Stamp = s
	info.Hash, err = hashFile(ctx, f)
	return info, err
}

// checkScan explains why a child stopped a scan, or what is wrong with its result.
func (d *Decoder) checkScan(r reply, sized, padded bool) error {
	l := d.limits
	switch {
	case r.Width*r.Height > l.framePixels:
		return badFilef("the video has %dx%d pixels, more than the limit of %d megapixels; %s", r.Width, r.Height, l.framePixels>>20, convertAdvice)
	case max(r.Packets, r.HeaderFrames) > l.frames:
		return badFilef("the video has more than the limit of %d frames; cut it into parts", l.frames)
	case r.CountPixels > l.decodedPixels:
		return badFilef("%s, or %s", tooMuchDecoding(r.CountPixels, l), convertAdvice)
	case !sized && r.Packets < r.HeaderFrames:
		return badFilef("the video is incomplete: it has %d of %d frames; copy or download it again", r.Packets, r.HeaderFrames)
	case r.BlankPackets > 0:
		return badFilef("the video is incomplete: %d of its %d frames are only zeros; copy or download it again", r.BlankPackets, r.Packets)
	case padded && r.Packets > 0 && r.HeaderFrames == 0 && r.LastTime+maxDrift+1/r.Info.Rate < r.HeaderTime:
		return badFilef("the video is incomplete: only zeros follow %.1f of its %.1f s; copy or download it again", r.LastTime, r.HeaderTime)
	case r.Problem != "":
		return badFilef("the video is damaged or of an unsupported kind (%.200q); replace it, or %s", r.Problem, convertAdvice)
	case r.HasUnknownTimes:
		return badFilef("the video has %d frames in %d packets, so their times are unknown; "+
			"convert it with: ffmpeg -i FILE -an -fps_mode cfr NEW.mp4", r.Info.Frames, r.Packets)
	case r.Info.Frames < 2:
		return badFilef("the video has only one frame; give it as an image")
	case !r.Info.isUsable():
		return badFilef("the video has no frame rate; %s", convertAdvice)
	}
	return nil
}

// endsWithZeros reports whether a file ends like a preallocated download. So do some complete ones.
func endsWithZeros(f *os.File, size int64) bool {
	var end [512]byte
	_, err := f.ReadAt(end[:], size-int64(len(end)))
	return err == nil && end == [len(end)]byte{}
}

func (i Info) isUsable() bool {
	return i.Frames >= 2 && i.Rate > 0 && 1 <= i.Orientation && i.Orientation <= 8
}

func hashFile(ctx context.Context, f io.Reader) (sum [sha256.Size]byte, _ error) {
	const chunk = 16 << 20
	h := sha256.New()
	for ctx.Err() == nil {
		progress.Tick(ctx)
		if _, err := io.CopyN(h, f, chunk); err == io.EOF {
			return [sha256.Size]byte(h.Sum(nil)), nil
		} else if err != nil {
			return sum, err
		}
	}
	return sum, context.Cause(ctx)
}

// verify returns ErrChanged unless a file has its scanned content. It hashes the file only if its stamp is new.
func (d *Decoder) verify(ctx context.Context, path string, info Info) error {
	changed := fmt.Errorf("the video %s %w", path, ErrChanged)
	stat, err := os.Stat(path)
	if err != nil || !stat.Mode().IsRegular() || stat.Size() != info.Stamp.Size {
		return changed
	}
	key := path + string(info.Hash[:])
	d.mu.Lock()
	verified := d.verified[key]
	d.mu.Unlock()
	if s := stampOf(path, stat); s == info.Stamp || s == verified {
		return nil
	}
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	if hash, err := hashFile(ctx, f); err != nil {
		return err
	} else if hash != info.Hash {
		return changed
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.verified[key] = stampOf(path, stat)
	return nil
}

// scanVersion changes with the meaning of Info.
const scanVersion = 3

// scanPath returns the file that caches a scan, or "".
func (d *Decoder) scanPath(path string, s stamp) string {
	if d.cacheDir == "" {
		return ""
	}
	key := sha256.Sum256(fmt.Appendf(nil, "%d %q %d", scanVersion, path, s))
	return filepath.Join(d.cacheDir, "videos", fmt.Sprintf("%02x/%x.json", key[0], key))
}

func loadScan(path string) (info Info, ok bool) {
	content, err := os.ReadFile(path)
	ok = err == nil && json.Unmarshal(content, &info) == nil && info.isUsable()
	return info, ok
}

// storeScan neither syncs nor reports failures: a missing or incomplete entry only repeats the scan.
func storeScan(path string, info Info) {
	os.MkdirAll(filepath.Dir(path), 0o755)
	temp, err := atomicfile.CreateTemp(path, 0o644)
	if err != nil {
		return
	}
	defer os.Remove(temp.Name())
	if errors.Join(json.NewEncoder(temp).Encode(info), temp.Close()) == nil {
		os.Rename(temp.Name(), path)
	}
}
