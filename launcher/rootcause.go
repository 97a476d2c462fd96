package launcher

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/gofsdp/gofsdp/internal/exit"
)

// failure is a reason to end the run.
type failure struct {
	Outcome
	weight int
}

// How much a failure explains: more replaces less, and the first of its weight stays.
const (
	consequence = iota // it ended because of another
	suspicion          // it lost a peer or timed out; another process may report why
	reason
)

// weightOf says how much a rank's exit code explains.
func weightOf(code int) int {
	switch code {
	case exit.Stopped:
		return consequence
	case exit.Lost, exit.Hung:
		return suspicion
	}
	return reason
}

// outcome is how the run ends, as far as is known by now.
func (g *gang) outcome() Outcome {
	switch {
	case g.cause != nil && g.cause.weight > consequence:
		return g.cause.Outcome
	case g.stop != nil && !g.succeeded():
		return *g.stop
	case g.cause != nil:
		return Outcome{Code: exit.Lost, Cause: exit.CausePeerLost, Reason: "no root cause was reported: " + g.cause.Reason, Rank: g.cause.Rank}
	}
	return Outcome{Rank: -1}
}

// succeeded says whether all ranks have ended well: then it is too late to stop.
func (g *gang) succeeded() bool {
	return !slices.ContainsFunc(g.ranks, func(r rankState) bool { return r.done == nil || r.done.Code != 0 })
}

// nodeName names a node in messages; on a cluster, with its host.
func (g *gang) nodeName(i int) string {
	if n := g.nodes[i]; g.job.Cluster != nil && n != nil && n.agent != nil {
		return fmt.Sprintf("node %d (%s, %s)", i, n.agent.name, n.agent.host)
	}
	return fmt.Sprintf("node %d", i)
}

// fail notes a failure, and keeps the better reason. An empty cause is the code's default.
func (g *gang) fail(weight, rank, code int, cause, format string, args ...any) {
	if g.cause == nil || weight > g.cause.weight {
		text := fmt.Sprintf(format, args...)
		if rank >= 0 && g.job.Cluster != nil {
			text = g.nodeName(rank/g.job.Ranks) + ": " + text
		}
		g.cause = &failure{Outcome{Code: code, Cause: cmp.Or(cause, exit.Cause(code, nil)), Reason: text, Rank: rank}, weight}
	}
}
