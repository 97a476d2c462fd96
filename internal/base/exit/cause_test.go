package exit

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"regexp"
	"strings"
	"syscall"
	"testing"
)

func TestCause(t *testing.T) {
	plain := errors.New("not finite: no space left on device")
	full := &fs.PathError{Op: "write", Path: "a", Err: syscall.EDQUOT}
	for name, c := range map[string]struct {
		err  error
		code int
		want string
	}{
		"success":      {nil, 0, ""},
		"wording":      {plain, Failure, CauseError},
		"default":      {User(plain), Usage, CauseInvalidInput},
		"errno":        {User(fmt.Errorf("saving: %w", full)), Usage, CauseDiskFull},
		"keeps code":   {WithCause(WithCode(plain, Hung), CauseStallTimeout), Hung, CauseStallTimeout},
		"first joined": {errors.Join(WithCause(plain, CauseNotFinite), full), Failure, CauseNotFinite},
		"reworded":     {Reword(errors.Join(plain, full), strings.ToUpper), Failure, CauseDiskFull},
		"signal":       {errors.Join(Signal(syscall.SIGTERM), full), Terminated, CauseInterrupted},
		"from a rank":  {New(Lost, CauseKilled, "gone"), Lost, CauseKilled},
	} {
		if code := Code(context.Background(), c.err); code != c.code || Cause(code, c.err) != c.want {
			t.Errorf("%s: code %d with cause %q, want %d with %q", name, code, Cause(code, c.err), c.code, c.want)
		}
	}
}

func TestCauseKeepsJoinedErrorsApart(t *testing.T) {
	if got := Split(User(WithCause(errors.Join(errors.New("a"), errors.New("b")), CauseNoGPU))); len(got) != 2 {
		t.Errorf("Split returned %q", got)
	}
}

func TestCausesAreDocumented(t *testing.T) {
	source, err := os.ReadFile("cause.go")
	manual, manualErr := os.ReadFile("../../../docs/reference/records.md")
	codes := regexp.MustCompile(`Cause\w+ += "(\w+)"`).FindAllStringSubmatch(string(source), -1)
	if err := errors.Join(err, manualErr); err != nil || codes == nil {
		t.Fatalf("%d codes, error %v", len(codes), err)
	}
	for _, code := range codes {
		if !strings.Contains(string(manual), "| `"+code[1]+"` |") {
			t.Errorf("docs/reference/records.md has no row for %s", code[1])
		}
	}
}
