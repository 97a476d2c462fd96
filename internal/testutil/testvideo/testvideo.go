// Package testvideo writes video files for tests, with the PyAV that `make test-video` installs.
package testvideo

import (
	"bytes"
	_ "embed"
	"encoding/json"
	"os"
	"os/exec"
	"testing"
)

//go:embed clips.py
var script string

// Need skips the test without PyAV, and otherwise puts its python3 first on PATH.
func Need(t testing.TB) {
	t.Helper()
	bin := os.Getenv("GOFSDP_VIDEO_BIN")
	if bin == "" {
		t.Skip("needs PyAV: run make test-video")
	}
	t.Setenv("PATH", bin+string(os.PathListSeparator)+os.Getenv("PATH"))
}

// File describes a video. The extension of Path selects the container.
type File struct {
	Path          string
	Width, Height int
	Rate          float64
	Frames        [][]byte // RGB, row after row

	Codec, PixelFormat string            // by default libx264 and yuv420p
	Options, Muxer     map[string]string // of FFmpeg
	Times              []int             // of the frames, in units of 1/Rate; by default 0, 1, 2 and so on
	Rotation           int               // counterclockwise, in degrees
	Mirrored           bool              // after the rotation
	BT709, FullRange   bool
	Transfer           int  // as in ITU-T H.273
	Sound              bool // adds a silent stream before the video's
	PixelAspect        int  // a pixel's width over its height; 0 leaves it unset
	DroppedPackets     int  // at the start, and on to the next key frame, as in a cut without re-encoding
}

// Write writes a lossless file.
func Write(t testing.TB, path string, width, height int, rate float64, frames [][]byte) {
	t.Helper()
	Encode(t, Lossless(File{Path: path, Width: width, Height: height, Rate: rate, Frames: frames}))
}

// Lossless returns f with a codec that keeps its bytes.
func Lossless(f File) File {
	f.Codec, f.PixelFormat, f.Options = "libx264rgb", "rgb24", map[string]string{"qp": "0", "preset": "ultrafast"}
	return f
}

// Encode writes files.
func Encode(t testing.TB, files ...File) {
	t.Helper()
	run(t, "encode", files, new(any))
}

// Decode returns all frames of each file as RGB, by PyAV's plain loop over them.
func Decode(t testing.TB, paths ...string) (frames [][][]byte) {
	t.Helper()
	run(t, "decode", paths, &frames)
	return frames
}

func run(t testing.TB, operation string, argument, result any) {
	t.Helper()
	input, err := json.Marshal(argument)
	if err != nil {
		t.Fatal(err)
	}
	var log bytes.Buffer
	cmd := exec.Command("python3", "-c", script, operation)
	cmd.Stdin, cmd.Stderr = bytes.NewReader(input), &log
	output, err := cmd.Output()
	if err == nil {
		err = json.Unmarshal(output, result)
	}
	if err != nil {
		t.Fatalf("clips.py %s: %v\n%s", operation, err, &log)
	}
}
