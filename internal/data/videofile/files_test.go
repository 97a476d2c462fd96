package videofile

import (
	"bytes"
	"encoding/binary"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/data/pixels"
	"github.com/gofsdp/gofsdp/internal/testutil/testvideo"
)

const width, height = 72, 48 // FFmpeg pads such rows

type options = map[string]string

// moving returns a video of a pattern that moves, so that all frames differ and depend on each other.
func moving(path string, frames int) testvideo.File {
	f := testvideo.File{Path: path, Width: width, Height: height, Rate: 10}
	for i := range frames {
		frame := make([]byte, 3*width*height)
		for p := range frame {
			x, y, channel := float64(p/3%width), float64(p/3/width), float64(p%3)
			frame[p] = byte(128 + 100*math.Sin((x+float64(i))/7+channel)*math.Cos((y+float64(i)/2)/5))
		}
		f.Frames = append(f.Frames, frame)
	}
	return f
}

func testDecoder(t *testing.T, l limits) (d *Decoder, warnings *[]string) {
	warnings = new([]string)
	d = newDecoder(Options{Warn: func(message string) { *warnings = append(*warnings, message) }}, l)
	t.Cleanup(d.Close)
	return d, warnings
}

// scanned returns a clip of a file at its own size.
func scanned(t *testing.T, d *Decoder, path string, indices ...int) Clip {
	t.Helper()
	info, err := d.Scan(t.Context(), path)
	if err != nil {
		t.Fatalf("%s: %v", path, err)
	}
	return Clip{path, info, indices, info.Width, info.Height}
}

func framesOf(t *testing.T, d *Decoder, c Clip) [][]byte {
	t.Helper()
	frames, err := d.Frames(c)
	if err != nil {
		t.Fatal(err)
	}
	return frames
}

func count(from, to int) (numbers []int) {
	for i := from; i < to; i++ {
		numbers = append(numbers, i)
	}
	return numbers
}

// rewrite replaces the content of a file.
func rewrite(t *testing.T, path string, edit func([]byte) []byte) {
	t.Helper()
	content, _ := os.ReadFile(path)
	if err := os.WriteFile(path, edit(content), 0o644); err != nil {
		t.Fatal(err)
	}
}

func TestPyAVChosenFramesEqualPlainDecoding(t *testing.T) {
	testvideo.Need(t)
	x264 := func(params string) testvideo.File {
		return testvideo.File{Options: options{"x264-params": "keyint=12:scenecut=0:bframes=3:b-adapt=0:" + params}}
	}
	x265 := func(params string) testvideo.File {
		params = "log-level=none:pools=none:keyint=12:scenecut=0:" + params
		return testvideo.File{Codec: "libx265", Options: options{"preset": "ultrafast", "x265-params": params}}
	}
	vpx := options{"g": "12", "deadline": "realtime"}
	cases := map[string]testvideo.File{
		"h264.mp4": x264(""), "h264.mkv": x264(""), "h264.avi": x264(""), "h264.mov": x264(""),
		"open-gop.mp4": x264("open-gop=1"), "refresh.mp4": x264("intra-refresh=1:ref=1:b-pyramid=0"), "interlaced.mp4": x264("tff=1"),
		"hevc.mp4": x265(""), "layers.mp4": x265("temporal-layers=3"),
		"vp9.webm": {Codec: "libvpx-vp9", Options: vpx}, "vp8.webm": {Codec: "libvpx", Options: vpx},
		"mpeg4.mp4": {Codec: "mpeg4", Options: options{"bf": "2"}}, "mpeg4.avi": {Codec: "mpeg4", Options: options{"bf": "2"}},
		"mjpeg.avi":             {Codec: "mjpeg", PixelFormat: "yuvj420p"},
		"10-bit.mp4":            {PixelFormat: "yuv420p10le"},
		"sound.mp4":             {Sound: true},
		"fragments.mp4":         {Muxer: options{"movflags": "frag_keyframe+empty_moov"}, Options: options{"g": "12"}},
		"live.webm":             {Codec: "libvpx-vp9", Options: vpx, Muxer: options{"live": "1"}},
		"late.mkv":              {Times: count(100, 140)},
		"cut.mp4":               {Times: count(-13, 27)}, // the edit list hides 13 frames, as after ffmpeg -ss with -c copy
		"a: b%03d #1 vidéo.mp4": {},
	}
	dir := t.TempDir()
	var files []testvideo.File
	var paths []string
	pattern := moving("", 40)
	for name, f := range cases {
		f.Path, f.Width, f.Height, f.Rate, f.Frames = filepath.Join(dir, name), width, height, pattern.Rate, pattern.Frames
		files, paths = append(files, f), append(paths, f.Path)
	}
	testvideo.Encode(t, files...)
	d, warnings := testDecoder(t, defaultLimits)
	for i, all := range testvideo.Decode(t, paths...) {
		name, frames := filepath.Base(paths[i]), 40
		if name == "cut.mp4" {
			frames = 27
		}
		c := scanned(t, d, paths[i])
		if info := c.Info; info.Frames != frames || len(all) != frames || info.Rate != 10 || info.Width != width || info.Warnings() != nil {
			t.Errorf("%s has %d frames, but got %+v", name, len(all), info)
			continue
		}
		for _, c.Indices = range [][]int{{0, frames - 1}, {1, 11, 12, 26}, {10, 23}, {25, 25}, count(0, frames)} {
			for k, got := range framesOf(t, d, c) {
				if !bytes.Equal(got, all[c.Indices[k]]) {
					t.Errorf("%s: frame %d of %v differs", name, c.Indices[k], c.Indices)
				}
			}
		}
	}
	if s := d.Stats(); len(*warnings) > 0 || s.Damaged > 0 || s.Decoded == 0 || s.CPU <= 0 {
		t.Errorf("got %+v and %q", s, *warnings)
	}
}

func TestPyAVRotatesAndResizes(t *testing.T) {
	testvideo.Need(t)
	const last, bottom = width - 1, height - 1
	cases := []struct {
		rotation    int
		mirrored    bool
		orientation int
		x, y        int // of the stored pixel that a player shows at the top left
	}{
		{0, false, 1, 0, 0},
		{90, false, 8, last, 0},
		{180, false, 3, last, bottom},
		{-90, false, 6, 0, bottom},
		{0, true, 2, last, 0},
		{180, true, 4, 0, bottom},
	}
	var files []testvideo.File
	for _, c := range cases {
		f := testvideo.Lossless(moving(filepath.Join(t.TempDir(), "a.mp4"), 2))
		f.Rotation, f.Mirrored = c.rotation, c.mirrored
		files = append(files, f)
	}
	tilted := moving(filepath.Join(t.TempDir(), "a.mp4"), 2)
	tilted.Rotation = 30
	testvideo.Encode(t, append(files, tilted)...)
	d, _ := testDecoder(t, defaultLimits)
	for i, c := range cases {
		clip, stored := scanned(t, d, files[i].Path, 0, 1), files[i].Frames[1]
		if (clip.Width == height) != (c.rotation%180 != 0) || !bytes.HasPrefix(framesOf(t, d, clip)[1], stored[3*(c.y*width+c.x):][:3]) {
			t.Errorf("%+v is not upright: %+v", c, clip.Info)
		}
		clip.Width, clip.Height = 28, 56
		want := pixels.Raw{RGB: stored, Width: width, Height: height, Orientation: c.orientation}.Resize(28, 56)
		if !bytes.Equal(framesOf(t, d, clip)[1], want) {
			t.Errorf("%+v: the resized frame differs", c)
		}
	}
	_, err := d.Scan(t.Context(), tilted.Path)
	wantBadFile(t, err, "no multiple of 90 degrees")
}

func TestPyAVObeysColorTags(t *testing.T) {
	testvideo.Need(t)
	color := []byte{30, 220, 60}
	frame := bytes.Repeat(color, width*height)
	files := []testvideo.File{{}, {BT709: true}, {FullRange: true}, {BT709: true, FullRange: true}}
	for i := range files {
		f := &files[i]
		f.Path, f.Width, f.Height, f.Rate, f.Frames = filepath.Join(t.TempDir(), "a.mp4"), width, height, 10, [][]byte{frame, frame}
	}
	testvideo.Encode(t, files...)
	d, _ := testDecoder(t, defaultLimits)
	for _, f := range files {
		got := framesOf(t, d, scanned(t, d, f.Path, 0, 1))[1][:3]
		if !slices.EqualFunc(got, color, func(a, b byte) bool { return max(a, b)-min(a, b) <= 4 }) {
			t.Errorf("BT.709 %t, full range %t: got %v, want %v", f.BT709, f.FullRange, got, color)
		}
	}
}

func TestPyAVReadsTimesAndShapeAsPlayersDo(t *testing.T) {
	testvideo.Need(t)
	dir := t.TempDir()
	paused, uneven := testvideo.Lossless(moving(dir+"/paused.mp4", 20)), testvideo.Lossless(moving(dir+"/uneven.mp4", 20))
	paused.Times, uneven.Times = append(count(0, 10), count(100, 110)...), append(count(0, 10), count(12, 22)...)
	late, wide := testvideo.Lossless(moving(dir+"/late.mkv", 4)), moving(dir+"/wide.mp4", 4)
	late.Sound, late.Times, wide.PixelAspect = true, count(20, 24), 2
	testvideo.Encode(t, paused, uneven, late, wide)
	d, _ := testDecoder(t, defaultLimits)
	for _, c := range []struct {
		file           testvideo.File
		indices, shown []int
	}{
		{paused, []int{0, 9, 50, 99, 100, 109}, []int{0, 9, 9, 9, 10, 19}},
		{late, []int{0, 10, 20, 21, 23}, []int{0, 0, 0, 1, 3}},
		{uneven, []int{0, 10, 19}, []int{0, 10, 19}}, // its times are less than maxDrift off
	} {
		clip := scanned(t, d, c.file.Path, c.indices...)
		if want := c.indices[len(c.indices)-1] + 1; clip.Info.Frames != want || clip.Info.Warnings() != nil {
			t.Errorf("%s: got %+v, want %d frames", c.file.Path, clip.Info, want)
		}
		for k, got := range framesOf(t, d, clip) {
			if !bytes.Equal(got, c.file.Frames[c.shown[k]]) {
				t.Errorf("%s: index %d is not frame %d", c.file.Path, c.indices[k], c.shown[k])
			}
		}
	}
	if info := scanned(t, d, wide.Path).Info; info.Width != 2*wide.Width || info.Height != wide.Height {
		t.Errorf("pixels of 2:1 give %dx%d", info.Width, info.Height)
	}
}

func TestPyAVKeepsTheTimesOfVP8AndAVI(t *testing.T) {
	testvideo.Need(t)
	dir := t.TempDir()
	paused, late, dropped := moving(dir+"/paused.webm", 20), moving(dir+"/late.mkv", 4), moving(dir+"/dropped.avi", 20)
	paused.Codec, paused.Times = "libvpx", append(count(0, 10), count(100, 110)...)
	late.Codec, late.Sound, late.Times = "libvpx", true, count(20, 24)
	dropped.Codec, dropped.Times = "mpeg4", paused.Times
	testvideo.Encode(t, paused, late, dropped)
	plain := testvideo.Decode(t, paused.Path, late.Path, dropped.Path)
	d, _ := testDecoder(t, defaultLimits)
	for i, c := range []struct {
		path           string
		indices, shown []int
	}{
		{paused.Path, []int{0, 9, 50, 99, 100, 109}, []int{0, 9, 9, 9, 10, 19}},
		{late.Path, []int{0, 10, 20, 21, 23}, []int{0, 0, 0, 1, 3}},
		{dropped.Path, []int{0, 9, 50, 99, 100, 109}, []int{0, 9, 9, 9, 10, 19}},
	} {
		clip := scanned(t, d, c.path, c.indices...)
		if want := c.indices[len(c.indices)-1] + 1; clip.Info.Frames != want || math.Abs(clip.Info.Rate-10) > 0.01 {
			t.Errorf("%s: got %+v, want %d frames", c.path, clip.Info, want)
		}
		for k, got := range framesOf(t, d, clip) {
			if !bytes.Equal(got, plain[i][c.shown[k]]) {
				t.Errorf("%s: index %d is not frame %d", c.path, c.indices[k], c.shown[k])
			}
		}
	}
}

func TestPyAVWarnsOfHDR(t *testing.T) {
	testvideo.Need(t)
	hdr := moving(t.TempDir()+"/hdr.mp4", 4)
	hdr.Transfer, hdr.PixelFormat = 18, "yuv420p10le"
	testvideo.Encode(t, hdr)
	d, _ := testDecoder(t, defaultLimits)
	if got := strings.Join(scanned(t, d, hdr.Path).Info.Warnings(), "\n"); !strings.Contains(got, "is HDR") {
		t.Errorf("got %q", got)
	}
}

func TestPyAVRefusesTransportStreams(t *testing.T) {
	testvideo.Need(t)
	files := []testvideo.File{moving(t.TempDir()+"/a.ts", 4), moving(t.TempDir()+"/a.m2ts", 4)}
	testvideo.Encode(t, files...)
	d, _ := testDecoder(t, defaultLimits)
	for _, f := range files {
		_, err := d.Scan(t.Context(), f.Path)
		wantBadFile(t, err, "MPEG transport stream")
	}
}

func TestPyAVRefusesIncompleteFiles(t *testing.T) {
	testvideo.Need(t)
	dir := t.TempDir()
	var files []testvideo.File
	for _, name := range []string{"index-first.mp4", "unsized.mp4", "index-last.mp4", "a.mkv", "a.avi", "a.flv", "live.flv", "a.gif"} {
		files = append(files, testvideo.Lossless(moving(filepath.Join(dir, name), 20)))
	}
	files[6].Muxer = options{"flvflags": "no_duration_filesize"}
	files[7].Codec, files[7].PixelFormat, files[7].Options = "gif", "rgb8", nil
	files[0].Muxer, files[1].Muxer = options{"movflags": "faststart"}, options{"movflags": "faststart"}
	testvideo.Encode(t, files...)
	rewrite(t, files[1].Path, func(b []byte) []byte { // the last box may leave its size open
		binary.BigEndian.PutUint32(b[bytes.Index(b, []byte("mdat"))-4:], 0)
		return b
	})
	d, _ := testDecoder(t, defaultLimits)
	for _, f := range files {
		rewrite(t, f.Path, func(b []byte) []byte { return append(b, "a phone's own trailer"...) })
		if c := scanned(t, d, f.Path); c.Info.Frames != 20 {
			t.Errorf("%s has %d frames", f.Path, c.Info.Frames)
		}
		rewrite(t, f.Path, func(b []byte) []byte { return b[:len(b)*2/3] })
		_, err := d.Scan(t.Context(), f.Path)
		wantBadFile(t, err, "the video is incomplete")
	}
}

func TestPyAVRefusesPreallocatedDownloads(t *testing.T) {
	testvideo.Need(t)
	dir := t.TempDir()
	mp4, mkv := testvideo.Lossless(moving(dir+"/a.mp4", 40)), testvideo.Lossless(moving(dir+"/a.mkv", 40))
	mp4.Muxer = options{"movflags": "faststart"}
	testvideo.Encode(t, mp4, mkv)
	d, _ := testDecoder(t, defaultLimits)
	for _, path := range []string{mp4.Path, mkv.Path} {
		rewrite(t, path, func(b []byte) []byte { return append(b, make([]byte, 4096)...) })
		scanned(t, d, path) // padding is harmless
		rewrite(t, path, func(b []byte) []byte { return append(b[:len(b)/2], make([]byte, len(b)/2)...) })
		_, err := d.Scan(t.Context(), path)
		wantBadFile(t, err, "only zeros")
	}
}

// After a cut of a stream with open GOPs, FFmpeg reports harmless errors about references to the frames before it.
func TestPyAVDecodesCutsWithoutReencoding(t *testing.T) {
	testvideo.Need(t)
	var files []testvideo.File
	var paths []string
	pattern := moving("", 50)
	for codec, o := range map[string]options{
		"libx264":    {"x264-params": "open-gop=1:keyint=12:scenecut=0:b-adapt=0"},
		"libx265":    {"preset": "ultrafast", "x265-params": "log-level=none:pools=none:open-gop=1:keyint=12:scenecut=0"},
		"libvpx-vp9": {"g": "12", "deadline": "realtime"},
	} {
		for cut := range 10 {
			f := pattern
			f.Path, f.Codec, f.Options = filepath.Join(t.TempDir(), codec+".mp4"), codec, o
			switch f.DroppedPackets = 1 + 10*(cut%3); cut / 3 {
			case 1:
				f.Path = strings.TrimSuffix(f.Path, ".mp4") + ".mkv"
			case 2, 3: // the edit list hides the frames between the key frame and the cut
				hidden := 12*(1+cut%3) + cut - 4
				f.Times = count(-hidden, len(f.Frames)-hidden)
			}
			files, paths = append(files, f), append(paths, f.Path)
		}
	}
	testvideo.Encode(t, files...)
	d, warnings := testDecoder(t, defaultLimits)
	for i, all := range testvideo.Decode(t, paths...) {
		c := scanned(t, d, paths[i])
		c.Indices = count(0, c.Info.Frames)
		got := framesOf(t, d, c)
		if c.Info.Timeline != nil { // the first picture is late, and is repeated until its time
			got = slices.CompactFunc(slices.Clone(got), bytes.Equal)
		}
		if !slices.EqualFunc(got, all, bytes.Equal) || len(*warnings) > 0 {
			t.Errorf("cut %d of %s has %d frames, which differ from the %d of plain decoding: %q", i%10, files[i].Codec, len(got), len(all), *warnings)
		}
	}
}

func TestPyAVOpensNoOtherFile(t *testing.T) {
	testvideo.Need(t)
	t.Chdir(t.TempDir())
	testvideo.Encode(t, moving("other.mp4", 4))
	d, _ := testDecoder(t, defaultLimits)
	for _, playlist := range []string{
		"ffconcat version 1.0\nfile other.mp4\n",
		"#EXTM3U\n#EXT-X-TARGETDURATION:1\n#EXTINF:1,\nother.mp4\n#EXT-X-ENDLIST\n",
	} {
		rewrite(t, "list.mp4", func([]byte) []byte { return []byte(playlist) })
		_, err := d.Scan(t.Context(), "list.mp4")
		wantBadFile(t, err, "not an MP4")
		// The child must refuse it too, since FFmpeg may detect another format than checkContainer.
		if r, err := d.children.call(t.Context(), request{Op: "scan", Path: []byte("list.mp4")}, nil); err != nil || r.Problem == "" || r.Width != 0 {
			t.Errorf("the child read %q: %+v, %v", playlist, r, err)
		}
	}
}

func TestPyAVRepeatsTheLastGoodFrame(t *testing.T) {
	testvideo.Need(t)
	for _, name := range []string{"a.mp4", "a.avi"} {
		f := testvideo.Lossless(moving(filepath.Join(t.TempDir(), name), 30))
		f.Options["g"] = "10"
		testvideo.Encode(t, f)
		rewrite(t, f.Path, func(b []byte) []byte { // about frame 14
			copy(b[len(b)*48/100:], bytes.Repeat([]byte{0xff, 0, 0, 0}, 100))
			return b
		})
		d, warnings := testDecoder(t, defaultLimits)
		for _, c := range []struct{ chosen, want []int }{
			{[]int{0, 8, 18, 19, 20, 29}, []int{0, 8, 8, 8, 20, 29}},
			{[]int{19, 25}, []int{25, 25}},
		} {
			for k, got := range framesOf(t, d, scanned(t, d, f.Path, c.chosen...)) {
				if !bytes.Equal(got, f.Frames[c.want[k]]) {
					t.Errorf("%s: frame %d is not frame %d", name, c.chosen[k], c.want[k])
				}
			}
		}
		lost, partly := scanned(t, d, f.Path, 18, 19), scanned(t, d, f.Path, 19, 28)
		wantBadFile(t, d.Probe(t.Context(), lost), "none of the chosen frames can be decoded")
		_, err := d.Frames(lost)
		wantBadFile(t, err, "none of the chosen frames can be decoded")
		if err := d.Probe(t.Context(), partly); err != nil {
			t.Errorf("%s: %v", name, err)
		}
		if s := d.Stats(); s.Damaged != 2 || s.Repeated != 3 || len(*warnings) != 1 ||
			!strings.Contains((*warnings)[0], name+": 2 of its 6 chosen frames repeat the last good one") {
			t.Errorf("%s: got %+v and %q", name, s, *warnings)
		}
	}
}

func TestScanRefusesOtherFilesWithoutPython(t *testing.T) {
	t.Setenv("PATH", "")
	d, _ := testDecoder(t, defaultLimits)
	path := filepath.Join(t.TempDir(), "a.mp4")
	for content, want := range map[string]string{
		"":                         "is empty",
		"OggS":                     "ffmpeg -i",
		"version https://git-lfs.": "git lfs pull",
		"\x00\x00\x00\x08ftyp\x00\x00\x00\x01mdat\xff\xff\xff\xff\xff\xff\xff\xff": "incomplete",
		"\x1a\x45\xdf\xa3\x80\x18\x53\x80\x67\x41\x00":                             "it has 11 of at least 267 bytes",
	} {
		rewrite(t, path, func([]byte) []byte { return []byte(content) })
		_, err := d.Scan(t.Context(), path)
		wantBadFile(t, err, want)
	}
	_, err := d.Scan(t.Context(), t.TempDir())
	wantBadFile(t, err, "not a regular file")
}
