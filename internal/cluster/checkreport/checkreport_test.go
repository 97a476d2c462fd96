package checkreport

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/gofsdp/gofsdp/internal/base/exit"
)

func TestCollectSendsFilesWithoutCredentials(t *testing.T) {
	const secret = "only-the-pod-knows-this"
	t.Setenv("SOME_TOKEN", secret)
	for end, want := range map[string]int{
		"exit 0":        0,
		"exit 1":        exit.Failure,
		"exit 2":        exit.Failure,
		"exit 3":        exit.NoResources,
		"kill -KILL $$": exit.Failure,
	} {
		program := filepath.Join(t.TempDir(), "gofsdp")
		script := "#!/bin/sh\nprintf '%s' \"$1 $SOME_TOKEN\"\n[ $1 = doctor ] || echo \"$6 $SOME_TOKEN\" >\"$3/gpu-check.log\"\n" + end
		if err := os.WriteFile(program, []byte(script), 0o755); err != nil {
			t.Fatal(err)
		}
		var log strings.Builder
		if err := Collect(t.Context(), program, []string{"--parts=nccl"}, time.Minute, &log); exit.Code(t.Context(), err) != want {
			t.Errorf("%s: got %v, want exit code %d", end, err, want)
		}
		files := Files{}
		rest := files.Extract(log.String())
		if rest != "gpu-check REDACTED\n" || string(files["gpu-check.log"]) != "--parts=nccl REDACTED\n" || !bytes.HasPrefix(files[doctorFile], []byte("doctor REDACTED\n")) {
			t.Errorf("%s: got the output %q and the files %q", end, rest, files)
		}
	}
}

func TestRunTimeout(t *testing.T) {
	err := run(t.Context(), 10*time.Millisecond, new(bytes.Buffer), t.TempDir(), "sleep", "600")
	if !strings.Contains(fmt.Sprint(err), "timed out") {
		t.Errorf("got %v", err)
	}
}

func TestExtractRejectsDamagedFiles(t *testing.T) {
	var log strings.Builder
	if err := encodeFile(&log, ResultFile, []byte("{}")); err != nil {
		t.Fatal(err)
	}
	for _, line := range []string{log.String()[:log.Len()-9], strings.Replace(log.String(), ResultFile, "../x", 1)} {
		if files := (Files{}); !strings.Contains(files.Extract(line), "damaged file") || len(files) > 0 {
			t.Errorf("%q gave the files %q", line, files)
		}
	}
}

func TestLongLogKeepsBothEnds(t *testing.T) {
	var log strings.Builder
	if err := encodeFile(&log, "gpu-check.log", []byte("first"+strings.Repeat(".", maxFileBytes)+"last")); err != nil {
		t.Fatal(err)
	}
	files := Files{}
	files.Extract(log.String())
	if got := strings.ReplaceAll(string(files["gpu-check.log"]), ".", ""); got != "first\n[9 bytes omitted]\nlast" {
		t.Errorf("got %q", got)
	}
}
