package data

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"sync"

	"github.com/gofsdp/gofsdp/internal/data/chat"
	"github.com/gofsdp/gofsdp/internal/data/pixels"
	"github.com/gofsdp/gofsdp/internal/data/videofile"
)

// videoFiles is the part of an ImageTable that reads video files.
type videoFiles struct {
	cacheDir  string
	maxPixels float64 // decoded for one clip; 0 for the default

	mu     sync.Mutex
	opened *videofile.Decoder
	scans  map[string]*videoScan // by path; saves reading them in every pass
	warned map[string]bool
}

func newVideoFiles(cacheDir string, maxPixels float64) *videoFiles {
	return &videoFiles{cacheDir: cacheDir, maxPixels: maxPixels, scans: map[string]*videoScan{}, warned: map[string]bool{}}
}

func (v *videoFiles) decoder() *videofile.Decoder {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.opened == nil {
		c, _ := newCache(v.cacheDir, nil) // without a cache, scans are repeated
		v.opened = videofile.New(videofile.Options{CacheDir: c.dir, MaxDecodedPixels: v.maxPixels})
	}
	return v.opened
}

// closeDecoder frees the decoded frames and ends the decoder's children. t may be nil or zero, and remains usable.
func (t *ImageTable) closeDecoder() {
	if t == nil || t.files == nil {
		return
	}
	t.files.mu.Lock()
	opened := t.files.opened
	t.files.mu.Unlock()
	if opened != nil {
		opened.Close()
	}
}

// decoderError is a fault of the decoder and not of a file, and so never a reason to skip a row.
type decoderError struct{ error }

func (e decoderError) Unwrap() error { return e.error }

func isDecoderError(err error) bool {
	_, is := errors.AsType[decoderError](err)
	return is
}

// videoScan is the result of scanning a file, once done is closed.
type videoScan struct {
	done chan struct{}
	info videofile.Info
	err  error
}

func (v *videoFiles) hasScan(path string) bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.scans[path] != nil
}

// scan reads a file once, also for concurrent calls. It forgets an error that is not the file's.
func (v *videoFiles) scan(ctx context.Context, path string) (videofile.Info, error) {
	v.mu.Lock()
	s, started := v.scans[path]
	if !started {
		s = &videoScan{done: make(chan struct{})}
		v.scans[path] = s
	}
	v.mu.Unlock()
	if started {
		<-s.done
		return s.info, s.err
	}
	defer close(s.done)
	if s.info, s.err = v.decoder().Scan(ctx, path); s.err != nil && !videofile.IsBadFile(s.err) {
		s.err = decoderError{s.err}
		v.mu.Lock()
		defer v.mu.Unlock()
		delete(v.scans, path)
	}
	return s.info, s.err
}

// warn logs how a file is read differently from a player, for the first few such files.
func (v *videoFiles) warn(path string, info videofile.Info, log func(string, ...any)) {
	warnings := info.Warnings()
	v.mu.Lock()
	defer v.mu.Unlock()
	if warnings == nil || v.warned[path] || len(v.warned) > maxWarnings {
		return
	}
	v.warned[path] = true
	if len(v.warned) > maxWarnings {
		log("warning: more videos are read differently than a player shows them, and are not named")
		return
	}
	for _, warning := range warnings {
		log("warning: %s: %s", path, warning)
	}
}

// hashFile returns the hash of an image or a video file.
func (t *ImageTable) hashFile(ctx context.Context, path string, isVideo bool) (hash [sha256.Size]byte, _ error) {
	if isVideo {
		info, err := t.files.scan(ctx, path)
		return info.Hash, err
	}
	f, err := t.openFile(path)
	if err != nil {
		return hash, err
	}
	return f.Hash, nil
}

// openVideoFile returns the entry of a video file, without numbering it.
func (t *ImageTable) openVideoFile(ctx context.Context, path string, o chat.VideoOptions, log func(string, ...any)) (*imageFile, error) {
	info, err := t.files.scan(ctx, path)
	if err != nil {
		return nil, err
	}
	choice, err := info.Choose(videofile.Sampling{
		FPS: cmp.Or(o.FPS, t.videos.FPS), MaxFrames: t.videos.MaxFrames, Count: o.Count, Start: o.Start, End: o.End,
		MaxDecodedPixels: t.files.maxPixels,
	})
	if err != nil {
		return nil, err
	}
	scan, _ := json.Marshal(info) // its numbers are finite
	v := &Video{Indices: choice.Indices, Length: info.Frames, Rate: info.Rate, Source: info.Hash, Scan: string(scan)}
	f, err := t.addVideo(Image{Path: path, Width: info.Width, Height: info.Height, Video: v}, choice.Rate)
	if err != nil {
		return nil, err
	}
	t.files.warn(path, info, log)
	clip := t.clip(f.Image)
	if err := clip.Check(); err != nil {
		return nil, err
	}
	if err = t.files.decoder().Probe(ctx, clip); err != nil && !videofile.IsBadFile(err) {
		err = decoderError{err}
	}
	return f, err
}

// clip returns what decoding the video file m needs.
func (t *ImageTable) clip(m Image) videofile.Clip {
	c := videofile.Clip{Path: m.Path, Indices: m.Video.Indices}
	c.Width, c.Height = t.resizedSize(m)
	_ = json.Unmarshal([]byte(m.Video.Scan), &c.Info) // openVideoFile has written it
	return c
}

func (t *ImageTable) fileFrames(m Image, chosen []int) ([]pixels.Frame, error) {
	c := t.clip(m)
	all, err := t.files.decoder().Frames(c)
	if err != nil {
		return nil, fmt.Errorf("decoding a video: %w", err)
	}
	frames := make([]pixels.Frame, len(chosen))
	for i, k := range chosen {
		frames[i] = pixels.Frame{Width: c.Width, Height: c.Height, Pix: all[k]}
	}
	return frames, nil
}

// PrefetchVideos announces the video files that will be read next, in order, by their token ids.
func (t *ImageTable) PrefetchVideos(ids []int32) {
	var clips []videofile.Clip
	for _, id := range ids {
		if f := t.find(id); f != nil && f.Video != nil && f.Video.Frames == nil {
			clips = append(clips, t.clip(f.Image))
		}
	}
	if clips != nil {
		t.files.decoder().Prefetch(clips)
	}
}

// VideoDecoder returns the decoder of the table's files.
func (t *ImageTable) VideoDecoder() *videofile.Decoder { return t.files.decoder() }
