package fallback

import (
	"slices"
	"testing"

	"github.com/gofsdp/gofsdp/config"
)

func TestPeerAccessWorkaroundIsTakenOnce(t *testing.T) {
	var w Watch
	s := config.Scaling{Speculation: auto}
	hang := func() (List, bool) {
		for _, kind := range []string{Hang, PeerAccess, Hang} {
			w.Fault(Fault{Kind: kind})
		}
		return w.End(nil, s, "")
	}
	next, isFailure := hang()
	if len(next) != 1 || isFailure || !slices.Equal(w.Variables, []string{"NCCL_P2P_DISABLE=1"}) {
		t.Fatalf("first hang: %v, failure %t, variables %v", next, isFailure, w.Variables)
	}
	next.Apply(&s, nil)
	if s.Speculation != auto {
		t.Error("the workaround turned drafts off")
	}
	if next, isFailure := hang(); next != nil || !isFailure {
		t.Errorf("second hang: %v, failure %t", next, isFailure)
	}
}
