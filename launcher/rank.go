package launcher

import (
	"bufio"
	"bytes"
	"errors"
	"io"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/gofsdp/gofsdp/internal/exit"
	"github.com/gofsdp/gofsdp/internal/thirdparty"
	pb "github.com/gofsdp/gofsdp/launcher/gofsdpv1"
)

// rankVariable names the descriptor of a rank's socket.
const rankVariable = "GOFSDP_RANK_SOCKET"

// firstInherited is the number of a process's first descriptor beyond the
// standard three.
const firstInherited = 3

// rank is a rank's process as its agent sees it.
type rank struct {
	start *pb.Start
	child *child
	link  *link
	pulse *pulse
	out   chan *pb.ToRank
	left  chan struct{} // closed when nobody writes any more
	done  atomic.Pointer[pb.Done]

	killed atomic.Bool // by the agent
	gone   bool        // owned by the agent's goroutine

	readers sync.WaitGroup
	writer  sync.WaitGroup
	stderr  stderrTail // owned by its reader until that ends
}

// startRank starts a rank's process and the goroutines that follow it.
func startRank(a *agent, all *pb.StartRanks, start *pb.Start, shared []*os.File) (_ *rank, err error) {
	if len(a.command) == 0 {
		return nil, errors.New("the agent has no rank command")
	}
	ours, theirs, err := linkPair()
	if err != nil {
		return nil, err
	}
	defer theirs.Close()
	var outputs []*os.File // the ends from which its stdout and stderr are read
	defer func() {
		if err != nil {
			ours.Close()
			closeAll(outputs)
		}
	}()
	start = proto.CloneOf(start)
	for i := range shared {
		start.Files = append(start.Files, int32(firstInherited+1+i))
	}
	var own []string
	if a.node.Environment != nil {
		if own, err = a.node.Environment(startOf(start), all.Environment); err != nil {
			return nil, err
		}
	}
	command := exec.Command(a.command[0], a.command[1:]...)
	command.Env = slices.Concat(os.Environ(), all.Environment, own, []string{rankVariable + "=" + strconv.Itoa(firstInherited)})
	command.ExtraFiles = append([]*os.File{theirs}, shared...)
	for _, output := range []*io.Writer{&command.Stdout, &command.Stderr} {
		read, write, err := os.Pipe()
		if err != nil {
			return nil, err
		}
		defer write.Close()
		*output, outputs = write, append(outputs, read)
	}
	r := &rank{start: start, link: ours, pulse: newPulse(), out: make(chan *pb.ToRank, 64), left: make(chan struct{})}
	if r.child, err = startChild(command, false); err != nil {
		return nil, err
	}
	r.out <- &pb.ToRank{Kind: &pb.ToRank_Start{Start: start}}
	r.writer.Go(func() {
		beat := &pb.ToRank{Kind: &pb.ToRank_Beat{Beat: &pb.Beat{}}}
		send(r.left, r.out, a.timing.every, beat, func(m *pb.ToRank) error { return r.link.write(m) })
	})
	r.readers.Go(func() { r.hear(a) })
	for i, f := range outputs {
		r.readers.Go(func() { r.relay(a, f, i == 1) })
	}
	go func() {
		<-r.child.ended
		// A grandchild may hold the ends, and has nothing to say.
		soon := time.Now().Add(a.timing.grace)
		r.link.SetReadDeadline(soon)
		for _, f := range outputs {
			f.SetReadDeadline(soon)
		}
		r.readers.Wait()
		closeAll(outputs)
		a.say(&pb.AgentMessage{Kind: &pb.AgentMessage_Exited{Exited: r.exit()}})
		a.ended <- r
	}()
	return r, nil
}

// hear passes on what the rank says.
func (r *rank) hear(a *agent) {
	for {
		m := &pb.RankMessage{}
		if err := r.link.read(m); err != nil {
			if foreign(err) {
				a.say(lostMessage(r.start.Rank, exit.Lost, exit.CauseProtocol, "rank %d sent a malformed control message: %v", r.start.Rank, err))
			}
			return // its process has ended, or is silent from now on
		}
		r.pulse.beat()
		if m.GetBeat() != nil {
			continue
		}
		if d := m.GetDone(); d != nil {
			r.done.Store(d)
		}
		r.pulse.during(func() {
			a.say(&pb.AgentMessage{Kind: &pb.AgentMessage_FromRank{FromRank: &pb.FromRank{Rank: r.start.Rank, Message: m}}})
		})
	}
}

// relay passes on the lines of one of the rank's outputs.
func (r *rank) relay(a *agent, from io.Reader, isError bool) {
	in := bufio.NewReaderSize(from, 64<<10)
	for {
		// A longer line is passed on in parts.
		line, err := in.ReadSlice('\n')
		if len(line) > 0 {
			text := bytes.Clone(bytes.TrimSuffix(line, []byte("\n")))
			if isError {
				r.stderr.add(text)
			}
			a.say(&pb.AgentMessage{Kind: &pb.AgentMessage_Line{Line: &pb.Line{Rank: r.start.Rank, Error: isError, Text: text}}})
		}
		if err != nil && !errors.Is(err, bufio.ErrBufferFull) {
			return
		}
	}
}

func (r *rank) kill() {
	r.killed.Store(true)
	r.child.kill()
}

// exit says how the rank ended. One that the agent killed did so because of
// another, or of what has been said already.
func (r *rank) exit() *pb.Exited {
	e := &pb.Exited{Rank: r.start.Rank, Code: int32(r.child.code), Signal: int32(r.child.signal), Last: string(r.stderr.line)}
	if r.killed.Load() {
		e.Code, e.Signal = exit.Stopped, 0
	}
	return e
}

func (r *rank) close() {
	close(r.left)
	r.link.Close() // ends a write that nobody reads
	r.writer.Wait()
}

// stderrTail keeps the line of a rank's stderr that best explains its exit: the
// first line of a Go panic, or else the last line.
type stderrTail struct {
	line  []byte
	fatal bool
}

func (t *stderrTail) add(text []byte) {
	if !t.fatal && len(bytes.TrimSpace(text)) > 0 {
		t.line = bytes.ToValidUTF8(text[:min(len(text), 1000)], []byte("?"))
		t.fatal = thirdparty.GoPanic(text)
	}
}
