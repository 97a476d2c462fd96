//go:build cgo && amd64

package cpu

import (
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
)

func TestDetectMatchesCPUInfo(t *testing.T) {
	info, err := os.ReadFile("/proc/cpuinfo")
	if err != nil || strings.Contains(os.Getenv("GODEBUG"), "cpu.") {
		t.Skip("needs Linux, and no CPU feature turned off")
	}
	flags, want := strings.Fields(string(info)), Generic
	for _, level := range []string{"avx2 fma", "avx512f avx512bw avx512dq avx512vl", "avx512_bf16"} {
		if slices.ContainsFunc(strings.Fields(level), func(flag string) bool { return !slices.Contains(flags, flag) }) {
			break
		}
		want++
	}
	if got := Detect(); got != want {
		t.Errorf("got %v, want %v", got, want)
	}
}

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
