package report

import (
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
	"github.com/gofsdp/gofsdp/internal/record"
)

// legacyReasons are the messages of the releases that recorded no cause code. They never change.
var legacyReasons = []struct {
	reason lazyregexp.Regexp
	cause  string
}{
	{lazyregexp.New(`scaling\.nccl\.require is not met`), exit.CauseRequiredNetwork},
	{lazyregexp.New(`no space left|disk quota`), exit.CauseDiskFull},
	{lazyregexp.New(`input/output error`), exit.CauseIOError},
	{lazyregexp.New(`no usable GPU`), exit.CauseNoGPU},
	{lazyregexp.New(`binary differs`), exit.CauseBinaryMismatch},
	{lazyregexp.New(`not finite`), exit.CauseNotFinite},
	{lazyregexp.New(`train\.baseline: beat`), exit.CauseBaseline},
	{lazyregexp.New(`task accuracy .* is below`), exit.CauseAccuracy},
}

// legacyCause infers the cause code of a failure that an earlier release recorded.
func legacyCause(o record.Outcome) string {
	code := orZero(o.ExitCode)
	for _, l := range legacyReasons {
		if l.reason.MatchString(o.Reason) && (code == exit.Failure || code == exit.Usage && !isModelling(l.cause)) {
			return l.cause
		}
	}
	return exit.Cause(max(code, exit.Failure), nil)
}
