package launcher

import (
	"github.com/gofsdp/gofsdp/internal/exit"
	pb "github.com/gofsdp/gofsdp/launcher/gofsdpv1"
)

// exchange is one that not all ranks have given to.
type exchange struct {
	values [][]byte
	given  []bool
	count  int
}

// give adds a rank's value to an exchange, and tells all when it is complete.
func (g *gang) give(rank int, give *pb.Give) {
	x := g.exchanges[give.Key]
	if x == nil {
		x = &exchange{values: make([][]byte, len(g.ranks)), given: make([]bool, len(g.ranks))}
		g.exchanges[give.Key] = x
	}
	if x.given[rank] {
		g.fail(reason, rank, exit.Failure, exit.CauseProtocol, "rank %d entered barrier %q twice", rank, give.Key)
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
	g.tellAll(result)
}

// checkExchanges ends a run in which somebody waits for a rank that has left.
func (g *gang) checkExchanges() {
	for key, x := range g.exchanges {
		for r, s := range g.ranks {
			// One that failed has, or will have, a reason of its own.
			switch {
			case x.given[r] || s.done == nil || s.done.Code != 0 && g.stop == nil:
			case g.stop != nil: // it left as it was asked to
				g.fail(suspicion, g.stop.Rank, g.stop.Code, g.stop.Cause, "%s", g.stop.Reason)
			default:
				g.fail(suspicion, r, exit.Failure, exit.CauseProtocol, "rank %d exited while its peers wait at barrier %q", r, key)
			}
		}
	}
}
