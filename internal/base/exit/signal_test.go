package exit

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"syscall"
	"testing"
	"time"
)

// Wrappers such as timeout(1) signal both their child and its process group.
func TestRepeatedSignalEndsProcessOnlyAfterDelay(t *testing.T) {
	const childVariable = "GOFSDP_TEST_SIGNAL_CHILD"
	if os.Getenv(childVariable) != "" {
		ctx, _ := HandleSignals()
		syscall.Kill(os.Getpid(), syscall.SIGTERM)
		<-ctx.Done()
		syscall.Kill(os.Getpid(), syscall.SIGTERM)
		time.Sleep(100 * time.Millisecond)
		fmt.Print("survived")
		for range 300 {
			time.Sleep(100 * time.Millisecond)
			syscall.Kill(os.Getpid(), syscall.SIGTERM)
		}
		return
	}
	child := exec.Command(os.Args[0], "-test.run=^"+t.Name()+"$")
	child.Env = append(os.Environ(), childVariable+"=1")
	out, err := child.Output()
	var ended *exec.ExitError
	if string(out) != "survived" || !errors.As(err, &ended) || ended.Sys().(syscall.WaitStatus).Signal() != syscall.SIGTERM {
		t.Errorf("the child printed %q and ended with %v; want it to survive the duplicate, and to die of a later signal", out, err)
	}
}
