// Package videofile reads MP4, MOV, WebM, Matroska, AVI, FLV and GIF files. It scans a file while data is prepared, chooses its
// frames as qwen-vl-utils does, and decodes and resizes them during training. PyAV does the decoding in child processes,
// so a decoder's crash or hang ends only a child. The package knows no rows or tokens.
package videofile

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"
)

// Requirement is the release of PyAV that is tested, for pip. tools/video/requirements.txt repeats it.
const Requirement = "av==19.2.0"

const (
	// Ahead is the number of clips that are decoded before their use.
	Ahead = 8
	// MaxChosen is the most frames that a clip may have.
	MaxChosen = 768
	// CacheBytes bounds the resized frames that a Decoder keeps.
	CacheBytes = 512 << 20
)

// limits bound what one file can cost. Tests lower them.
type limits struct {
	frames        int           // of a file
	framePixels   int           // of a frame, before resizing
	decodedPixels float64       // of all frames that one request is expected to decode
	childBytes    int64         // a child's memory; macOS does not enforce it
	cpuTime       time.Duration // of one request, so that a busy machine refuses the same files as an idle one
	timeout       time.Duration // of one request; the default is below the collectives' timeout on a cluster
	cacheBytes    int           // of resized frames
	idle          time.Duration // after which an unused child exits
}

var defaultLimits = limits{
	frames: 1_000_000, framePixels: 4096 * 4096, decodedPixels: 3.5e10, childBytes: 2 << 30,
	cpuTime: 3 * time.Minute, timeout: 4 * time.Minute, cacheBytes: CacheBytes, idle: time.Minute,
}

// limitsFor returns the default limits with another number of decoded pixels, unless that is 0.
func limitsFor(decodedPixels float64) limits {
	l := defaultLimits
	if decodedPixels > 0 {
		scale := max(decodedPixels/l.decodedPixels, 1)
		l.decodedPixels = decodedPixels
		l.cpuTime = time.Duration(scale * float64(l.cpuTime)).Round(time.Second)
		l.timeout = time.Duration(scale * float64(l.timeout)).Round(time.Second)
	}
	return l
}

var (
	// ErrNoDecoder means that Python or PyAV is missing or unusable.
	ErrNoDecoder = errors.New("video files need Python 3.11 or newer with PyAV")
	// ErrChanged means that a file no longer has the content that was scanned.
	ErrChanged = errors.New("changed or was removed after it was first read; restore it, and repeat the command")

	errSlow = errors.New("reading the video took")
)

// badFile is a fault of one file, or of what a row asks of it.
type badFile struct{ error }

func (e badFile) Unwrap() error { return e.error }

func badFilef(format string, args ...any) error { return badFile{fmt.Errorf(format, args...)} }

// IsBadFile reports whether err concerns only one file or row. Other errors are never a reason to skip a row.
func IsBadFile(err error) bool {
	_, is := errors.AsType[badFile](err)
	return is
}

// convertAdvice is the fix for most files that are refused.
const convertAdvice = "convert it with: ffmpeg -i FILE -an -pix_fmt yuv420p -vf scale=-2:480 NEW.mp4"

// ScaleAdvice is the fix for slow decoding.
const ScaleAdvice = "scale the files down once, as with: ffmpeg -i FILE -an -vf scale=-2:480 NEW.mp4"

// Extensions are those of video files, but not of GIFs, which may be images. The formats from .wmv on get advice to convert them.
var Extensions = strings.Fields(".mp4 .m4v .mov .mkv .webm .avi .flv .3gp .wmv .mpg .mpeg .m2ts .ogv")

// AmbiguousExtensions are those of videos and of other files: images, and TypeScript.
var AmbiguousExtensions = strings.Fields(".gif .ts .mts")

// HasExtension reports whether a name ends like that of a video file.
func HasExtension(name string) bool {
	return slices.Contains(Extensions, strings.ToLower(filepath.Ext(name)))
}

// Options configure a Decoder.
type Options struct {
	CacheDir string               // scans are stored below it, unless it is empty
	Warn     func(message string) // called once for each file in which decoding finds damage; may be nil
	// MaxDecodedPixels bounds the work of one request; 0 means the default. A higher value also extends the time limits.
	MaxDecodedPixels float64
}

// Stats count a Decoder's work, without scans.
type Stats struct {
	Decoded  int           // clips
	Damaged  int           // of those
	Repeated int           // frames that replace damaged ones
	CPU      time.Duration // of the children, without resizing
}

// Decoder scans and decodes files. It starts children when it needs them, and is safe for concurrent use.
type Decoder struct {
	cacheDir string
	limits   limits
	children *pool
	cache    *frameCache

	decodable sync.Map // the keys of the clips that have passed Probe

	mu       sync.Mutex
	warn     func(string)
	warned   map[string]bool  // by path
	verified map[string]stamp // files that have their scanned content, but another stamp
	stats    Stats
}

// New returns a Decoder.
func New(o Options) *Decoder { return newDecoder(o, limitsFor(o.MaxDecodedPixels)) }

func newDecoder(o Options, l limits) *Decoder {
	d := &Decoder{cacheDir: o.CacheDir, limits: l, children: newPool(l), warn: o.Warn}
	d.warned, d.verified = map[string]bool{}, map[string]stamp{}
	d.cache = newFrameCache(l.cacheBytes, d.decode)
	return d
}

// SetWarn replaces Options.Warn.
func (d *Decoder) SetWarn(warn func(message string)) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.warn = warn
}

// Stats returns the totals so far.
func (d *Decoder) Stats() Stats {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.stats
}

// Close cancels decoding, frees the frames and ends the idle children. The Decoder remains usable.
// Without Close, children exit after a minute without work, or with this process.
func (d *Decoder) Close() {
	d.cache.clear()
	d.children.stopIdle()
}
