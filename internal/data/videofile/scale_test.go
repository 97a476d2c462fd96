package videofile

import (
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"testing"

	"github.com/gofsdp/gofsdp/internal/testutil/testvideo"
)

// BenchmarkFrameMemory reports the live memory at its peak, in a pass over clips of the default size.
func BenchmarkFrameMemory(b *testing.B) {
	testvideo.Need(b)
	f := moving(filepath.Join(b.TempDir(), "a.mp4"), 32)
	testvideo.Encode(b, f)
	content, _ := os.ReadFile(f.Path)
	for _, n := range []int{50, 500} {
		b.Run(fmt.Sprint(n), func(b *testing.B) {
			d := New(Options{})
			defer d.Close()
			var clips []Clip
			for i := range n {
				path := fmt.Sprintf("%s.%d", f.Path, i)
				if err := os.WriteFile(path, fmt.Append(content, "trailer", i), 0o644); err != nil {
					b.Fatal(err)
				}
				info, err := d.Scan(b.Context(), path)
				if err != nil {
					b.Fatal(err)
				}
				clips = append(clips, Clip{path, info, count(0, 32), 480, 256})
			}
			var peak uint64
			for b.Loop() {
				d.Prefetch(clips)
				for _, c := range clips {
					if _, err := d.Frames(c); err != nil {
						b.Fatal(err)
					}
					var memory runtime.MemStats
					runtime.GC()
					runtime.ReadMemStats(&memory)
					peak = max(peak, memory.HeapAlloc)
				}
			}
			b.ReportMetric(float64(peak>>20), "peak-MiB")
		})
	}
}
