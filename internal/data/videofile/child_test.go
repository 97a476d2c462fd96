package videofile

import (
	"bytes"
	"context"
	"errors"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
	"github.com/gofsdp/gofsdp/internal/testutil/testvideo"
)

func TestPyAVLimits(t *testing.T) {
	testvideo.Need(t)
	dir := t.TempDir()
	black := make([]byte, 3*1600*1600)
	testvideo.Encode(t, moving(dir+"/a.mp4", 40), moving(dir+"/a.avi", 40), moving(dir+"/one.mp4", 1),
		testvideo.Lossless(testvideo.File{Path: dir + "/large.mp4", Width: 1600, Height: 1600, Rate: 1, Frames: [][]byte{black, black}}))
	for _, c := range []struct {
		file, want string
		lower      func(*limits)
	}{
		{"one.mp4", "only one frame", func(*limits) {}},
		{"a.mp4", "more than the limit of 39 frames", func(l *limits) { l.frames = 39 }},
		{"large.mp4", "1600x1600 pixels, more than the limit of 1 megapixels", func(l *limits) { l.framePixels = 1 << 20 }},
		{"a.avi", "billion pixels, more than the limit", func(l *limits) { l.decodedPixels = 1e5 }},
		{"large.mp4", "limit of 1ms of CPU time", func(l *limits) { l.cpuTime = time.Millisecond }},
		{"large.mp4", "more memory than the decoder's limit", func(l *limits) { l.childBytes = 1 << 20 }},
	} {
		l := defaultLimits
		c.lower(&l)
		if l.childBytes != defaultLimits.childBytes && runtime.GOOS != "linux" {
			continue
		}
		d, _ := testDecoder(t, l)
		_, err := d.Scan(t.Context(), filepath.Join(dir, c.file))
		wantBadFile(t, err, c.want)
	}
}

// signalChild sends a signal to the only child of a Decoder.
func signalChild(t *testing.T, d *Decoder, signal syscall.Signal) {
	t.Helper()
	if err := d.children.idle[0].cmd.Process.Signal(signal); err != nil {
		t.Fatal(err)
	}
}

func TestPyAVChildFailures(t *testing.T) {
	testvideo.Need(t)
	f := testvideo.Lossless(moving(filepath.Join(t.TempDir(), "a.mp4"), 8))
	testvideo.Encode(t, f)
	d, _ := testDecoder(t, defaultLimits)
	c := scanned(t, d, f.Path, 0, 1)

	signalChild(t, d, syscall.SIGKILL) // is not the file's fault
	if got := framesOf(t, d, c); !slices.EqualFunc(got, f.Frames[:2], bytes.Equal) {
		t.Error("a new child did not repeat the request")
	}

	signalChild(t, d, syscall.SIGSEGV)
	_, err := d.Scan(t.Context(), f.Path)
	wantBadFile(t, err, "crashed the decoder")

	c = scanned(t, d, f.Path, 2, 3)
	signalChild(t, d, syscall.SIGSTOP)
	d.children.limits.timeout = 10 * time.Millisecond
	_, err = d.Frames(c)
	wantBadFile(t, err, "a.mp4: reading the video took longer than the limit of 10ms")
	d.children.limits = defaultLimits

	scanned(t, d, f.Path)
	signalChild(t, d, syscall.SIGSTOP)
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
	defer cancel()
	if _, err := d.Scan(ctx, f.Path); !errors.Is(err, context.DeadlineExceeded) || IsBadFile(err) {
		t.Errorf("a canceled scan gave %v", err)
	}

	scanned(t, d, f.Path)
	orphan := d.children.takeIdle()
	orphan.requests.(interface{ Close() error }).Close() // as when this process is killed
	if err := orphan.cmd.Wait(); err != nil {
		t.Errorf("a child without input ended with %v", err)
	}
}

func TestPyAVScanCacheAndChangedFiles(t *testing.T) {
	testvideo.Need(t)
	f := testvideo.Lossless(moving(filepath.Join(t.TempDir(), "a.mp4"), 8))
	testvideo.Encode(t, f)
	cache := t.TempDir()
	d := New(Options{CacheDir: cache})
	defer d.Close()
	c := scanned(t, d, f.Path, 0, 1)

	later := New(Options{CacheDir: cache})
	defer later.Close()
	if got := scanned(t, later, f.Path).Info; got.Hash != c.Info.Hash || got.Frames != 8 || len(later.children.idle) != 0 {
		t.Errorf("the second scan started %d children, and gave %+v", len(later.children.idle), got)
	}
	entry := d.scanPath(f.Path, c.Info.Stamp)
	rewrite(t, entry, func(b []byte) []byte { return b[:len(b)/2] })
	if got := scanned(t, d, f.Path).Info; got.Hash != c.Info.Hash {
		t.Errorf("a damaged entry gave %+v", got)
	}

	os.Chtimes(f.Path, time.Time{}, time.Unix(1, 0)) // as for a copy
	framesOf(t, d, c)
	rewrite(t, f.Path, func(b []byte) []byte {
		b[len(b)/2]++
		return b
	})
	os.Chtimes(f.Path, time.Time{}, time.Unix(1, 0)) // as cp -p would
	c.Indices = []int{2, 3}
	if _, err := d.Frames(c); !errors.Is(err, ErrChanged) || IsBadFile(err) {
		t.Errorf("a changed file gave %v", err)
	}
	if scanned(t, d, f.Path).Info.Hash == c.Info.Hash {
		t.Error("the changed file has the cached scan")
	}
}

func TestPyAVMissing(t *testing.T) {
	testvideo.Need(t)
	t.Chdir(t.TempDir())
	testvideo.Encode(t, moving("a.mp4", 2))
	rewrite(t, "av.py", func([]byte) []byte { return []byte("raise SystemExit") }) // a dataset's file is never imported
	if output, err := exec.Command("python3", "-m", "venv", "--without-pip", "bare").CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, output)
	}
	bin, _ := filepath.Abs("bare/bin")
	for path, want := range map[string]string{bin: "run: " + bin + "/python3", "": "is not on PATH; install it, and run: python3"} {
		t.Setenv("PATH", path)
		d, _ := testDecoder(t, defaultLimits)
		_, err := d.Scan(t.Context(), "a.mp4")
		if want += " -m pip install " + Requirement; !errors.Is(err, ErrNoDecoder) || IsBadFile(err) || !strings.HasSuffix(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func TestPyAVRandomDamageCostsAtMostTheFile(t *testing.T) {
	testvideo.Need(t)
	dir := t.TempDir()
	files := []testvideo.File{moving(dir+"/a.mp4", 12), moving(dir+"/a.webm", 12), moving(dir+"/a.avi", 12)}
	files[0].Sound, files[1].Codec, files[2].Codec = true, "libvpx-vp9", "mpeg4"
	testvideo.Encode(t, files...)
	d, _ := testDecoder(t, defaultLimits)
	random, rounds := rand.New(rand.NewPCG(testtier.Seed(t), 0)), 40
	if testtier.IsFull() {
		rounds = 1500
	}
	for _, f := range files {
		original, _ := os.ReadFile(f.Path)
		for round := range rounds {
			rewrite(t, f.Path, func([]byte) []byte {
				damaged := slices.Clone(original)
				for range 1 + random.IntN(20) {
					damaged[random.IntN(len(damaged))] = byte(random.Uint32())
				}
				return damaged
			})
			info, err := d.Scan(t.Context(), f.Path)
			var choice Choice
			if err == nil {
				choice, err = info.Choose(Sampling{FPS: 2, MaxFrames: 8})
			}
			clip := Clip{f.Path, info, choice.Indices, 28, 28}
			if err == nil {
				err = d.Probe(t.Context(), clip)
			}
			if err == nil {
				frames := framesOf(t, d, clip)
				if slices.ContainsFunc(frames, func(frame []byte) bool { return len(frame) != 3*28*28 }) {
					t.Errorf("%s, round %d: a frame is missing", f.Path, round)
				}
			} else if !IsBadFile(err) {
				t.Errorf("%s, round %d: %v", f.Path, round, err)
			}
		}
	}
}
