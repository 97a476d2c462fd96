package launcher

import (
	"time"

	"github.com/gofsdp/gofsdp/internal/base/exit"
	pb "github.com/gofsdp/gofsdp/launcher/gofsdpv1"
)

// exchange collects the values of a Client.Exchange until all ranks have contributed.
type exchange struct {
	values [][]byte
	given  []bool
	count  int
}

// give adds a rank's value to an exchange, and broadcasts the result once all ranks have contributed.
func (g *gang) give(rank int, give *pb.Give) {
	x := g.exchanges[give.Key]
	if x == nil {
		x = &exchange{values: make([][]byte, len(g.ranks)), given: make([]bool, len(g.ranks))}
		g.exchanges[give.Key] = x
	}
	if x.given[rank] {
		g.fail(rootCause, rank, exit.Failure, exit.CauseProtocol, "rank %d entered barrier %q twice", rank, give.Key)
		return
	}
	x.values[rank], x.given[rank] = give.Value, true
	if x.count++; x.count < len(g.ranks) {
		g.checkExchanges()
		return
	}
	delete(g.exchanges, give.Key)
	result := &pb.ToAgent{Kind: &pb.ToAgent_Gathered{Gathered: &pb.Gathered{Key: give.Key, Values: x.values}}}
	if g.job.Gate != nil && give.Key == g.job.GateKey {
		g.gate, g.gated = g.job.Gate, result
		return
	}
	g.broadcast(result)
}

// checkExchanges fails the run if an exchange can never complete because a missing rank has already finished.
func (g *gang) checkExchanges() {
	for key, x := range g.exchanges {
		for r, s := range g.ranks {
			// Skip a rank that failed: its own failure is, or will be, reported as the cause.
			switch {
			case x.given[r] || s.done == nil || s.done.Code != 0 && g.stop == nil:
			case g.stop != nil: // the rank exited on a stop request, so report that request
				g.fail(symptom, g.stop.Rank, g.stop.Code, g.stop.Cause, "%s", g.stop.Reason)
			default:
				g.fail(symptom, r, exit.Failure, exit.CauseProtocol, "rank %d exited while its peers wait at barrier %q", r, key)
			}
		}
	}
}

// progressKey is the kind of a rank's report of progress, and the key under which all ranks hear of it.
const progressKey = "\x00progress"

// ShareProgress tells all ranks of this one's progress, if it made any. It returns a count that rises
// with the progress of any rank.
func (c *Client) ShareProgress(made bool) int64 {
	if made {
		_ = c.Report(progressKey, "") // fails only if the run has already ended
	}
	return c.progress.Load()
}

// relayProgress passes on a report of progress. Many ranks report at about the same time, and one of them suffices.
func (g *gang) relayProgress() {
	const interval = 100 * time.Millisecond
	if time.Since(g.relayed) >= interval {
		g.relayed = time.Now()
		g.broadcast(&pb.ToAgent{Kind: &pb.ToAgent_Gathered{Gathered: &pb.Gathered{Key: progressKey}}})
	}
}
