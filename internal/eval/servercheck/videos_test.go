package servercheck

import (
	"slices"
	"testing"

	"github.com/gofsdp/gofsdp/internal/data"
)

func TestSegmentKeepsFileTimesOnlyWithTimestamps(t *testing.T) {
	for _, c := range []struct {
		times, indices []int
		length         int
	}{{nil, []int{600, 640, 680, 720}, 1800}, {[]int{0, 4}, []int{0, 40, 80, 120}, 121}} {
		segment := &data.Video{Indices: []int{600, 640, 680, 720}, Length: 1800, Rate: 30, Times: c.times}
		got, err := videoTimes(&data.Question{Images: []data.Image{{Video: segment}}})
		if err != nil || !slices.Equal(got.Video.Indices, c.indices) || got.Video.Length != c.length || segment.Indices[0] != 600 {
			t.Errorf("with the times %v: got %+v, %v", c.times, got, err)
		}
	}
}
