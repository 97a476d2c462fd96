//go:build cgo && amd64

package cpu

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"
)

// make test-avx2 depends on this.
func TestDetectHonorsGODEBUG(t *testing.T) {
	const child = "GOFSDP_TEST_DETECT"
	if os.Getenv(child) != "" {
		fmt.Println("detected", Detect())
		return
	}
	for feature, want := range map[string]ISA{"avx2": Generic, "avx512f": min(Detect(), AVX2)} {
		cmd := exec.Command(os.Args[0], "-test.run=^"+t.Name()+"$")
		cmd.Env = append(os.Environ(), child+"=1", "GODEBUG="+os.Getenv("GODEBUG")+",cpu."+feature+"=off")
		if out, err := cmd.CombinedOutput(); err != nil || !strings.Contains(string(out), fmt.Sprintln("detected", want)) {
			t.Errorf("without %s: got %q, %v; want level %v", feature, out, err, want)
		}
	}
}
