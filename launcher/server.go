package launcher

import (
	"sync"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	pb "github.com/gofsdp/gofsdp/launcher/gofsdpv1"
)

// service implements the gRPC Control service. It turns each agent's stream into events for the launcher's main loop
// (gang.run), which makes all decisions.
type service struct {
	pb.UnimplementedControlServer
	control control
	tokens  *joinTokens
	timing  timing
	perNode int // ranks per node
	printer *printer
	events  chan event
	done    chan struct{} // closed when the main loop has stopped receiving events
}

// agentSession is the launcher's state for one agent's gRPC stream.
type agentSession struct {
	node      int
	host      string
	name      string
	out       chan *pb.ToAgent // messages queued for the agent
	heartbeat *heartbeat
}

// event is one input from an agent's stream: a message, the stream's end, or the registration if both are nil.
type event struct {
	from    *agentSession
	message *pb.AgentMessage
	ended   error
}

// Attend serves one agent until its stream ends.
func (s *service) Attend(stream grpc.BidiStreamingServer[pb.AgentMessage, pb.ToAgent]) error {
	node, redeemed := s.tokens.redeem(presentedSecret(stream.Context()))
	if !redeemed && !s.control.authenticated(stream.Context()) {
		return status.Error(codes.Unauthenticated, "the join token is invalid or was already used; each token admits one agent, once")
	}
	first, err := stream.Recv()
	if err != nil {
		return err
	}
	register := first.GetRegister()
	if register == nil {
		return status.Error(codes.InvalidArgument, "an agent begins by registering")
	}
	if !redeemed {
		node = int(register.Node)
	}
	a := &agentSession{node: node, host: register.Host, name: register.Name, out: make(chan *pb.ToAgent, 64), heartbeat: newHeartbeat()}
	left := make(chan struct{})
	var sender sync.WaitGroup
	defer sender.Wait() // gRPC forbids Send after the handler returns
	defer close(left)
	sender.Go(func() {
		beat := &pb.ToAgent{Kind: &pb.ToAgent_Beat{Beat: &pb.Beat{}}}
		send(left, a.out, s.timing.interval, beat, stream.Send) // Recv reports any send error
	})
	// The main loop receives no events until all nodes are placed, which may take minutes.
	a.heartbeat.whileBusy(func() { s.deliver(event{from: a}) })
	for {
		m, err := stream.Recv()
		if err != nil {
			s.deliver(event{from: a, ended: err})
			return nil
		}
		a.heartbeat.touch()
		switch k := m.Kind.(type) {
		case *pb.AgentMessage_Beat:
		case *pb.AgentMessage_Line:
			// Output bypasses the main loop, so that a blocked terminal cannot stall it.
			if r := int(k.Line.Rank); r >= 0 && r/s.perNode == a.node {
				a.heartbeat.whileBusy(func() { s.printer.lines <- printedLine{r, k.Line.Error, k.Line.Text} })
			}
		default:
			a.heartbeat.whileBusy(func() { s.deliver(event{from: a, message: m}) })
		}
	}
}

func (s *service) deliver(e event) {
	select {
	case s.events <- e:
	case <-s.done:
	}
}
