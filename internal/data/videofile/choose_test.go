package videofile

import (
	"bytes"
	"encoding/json"
	"os"
	"reflect"
	"strings"
	"testing"
)

// tools/golden/video/frames.py records the cases.
func TestChooseMatchesQwenVLUtils(t *testing.T) {
	content, err := os.ReadFile("testdata/frames.jsonl")
	if err != nil {
		t.Fatal(err)
	}
	for line := range bytes.Lines(content) {
		var c struct {
			Info
			Sampling Sampling
			Want     *Choice
		}
		if err := json.Unmarshal(line, &c); err != nil {
			t.Fatal(err)
		}
		got, err := c.Choose(c.Sampling)
		if c.Want == nil && !IsBadFile(err) || c.Want != nil && !reflect.DeepEqual(got, *c.Want) {
			t.Errorf("got %v and %v for %s", got, err, line)
		}
	}
}

func TestChooseLimits(t *testing.T) {
	hour := Info{Frames: 108_000, Rate: 30, Width: 1920, Height: 1080, KeyDistance: 125}
	for want, s := range map[string]Sampling{
		"": {FPS: 2, MaxFrames: 128},
		"770 frames were requested, but the video allows 2 to 768; correct nframes": {Count: 770},
		"allows 2 to 768; correct data.videos.max_frames":                           {FPS: 2, MaxFrames: 1000},
		"would decode 66.4 billion pixels, more than the limit of 35 billion":       {FPS: 2, MaxFrames: 256},
		"fewer than two frames of the video, which lasts 3600.00 s":                 {FPS: 2, MaxFrames: 32, Start: new(4000.0)},
	} {
		_, err := hour.Choose(s)
		if want != "" {
			wantBadFile(t, err, want)
		} else if err != nil {
			t.Error(err)
		}
	}
	if _, err := hour.Choose(Sampling{FPS: 2, MaxFrames: 128, Start: new(1000.0), End: new(1064.0)}); err != nil {
		t.Errorf("a short segment: %v", err)
	}
	if _, err := hour.Choose(Sampling{FPS: 2, MaxFrames: 256, MaxDecodedPixels: 70e9}); err != nil {
		t.Errorf("with a higher limit: %v", err)
	}
	if l := New(Options{MaxDecodedPixels: 70e9}).limits; l.cpuTime != 2*defaultLimits.cpuTime || l.timeout != 2*defaultLimits.timeout {
		t.Errorf("twice the pixels get the limits %+v", l)
	}
	large := Clip{Indices: make([]int, 768), Width: 1024, Height: 576}
	_, err := New(Options{}).Frames(large)
	wantBadFile(t, err, "more than the limit of 512")
}

func TestRequirementIsTheTestedOne(t *testing.T) {
	content, err := os.ReadFile("../../../tools/video/requirements.txt")
	if !strings.HasSuffix(string(content), "\n"+Requirement+"\n") {
		t.Errorf("tools/video/requirements.txt does not pin %s: %q, %v", Requirement, content, err)
	}
}

func wantBadFile(t *testing.T, err error, want string) {
	t.Helper()
	if !IsBadFile(err) || !strings.Contains(err.Error(), want) {
		t.Errorf("got %v, want a bad file with %q", err, want)
	}
}
