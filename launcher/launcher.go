package launcher

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	pb "github.com/gofsdp/gofsdp/launcher/gofsdpv1"
)

// Job is one attempt at a run.
type Job struct {
	Settings
	Run         string   // name of the run
	Attempt     int      // from 0
	Nodes       int      // agents
	Ranks       int      // of each node
	Mesh        string   // passed on to the ranks, which know what it means
	Config      []byte   // the resolved configuration, passed on
	Environment []string // NAME=value each, added to every rank's
	Dir         string   // the run directory, which exists
	Serve       string   // a directory that ranks may read with Client.Download; optional

	Placer         Placer
	Cluster        ClusterPlacer // used instead of Placer if set
	Listen         string        // overrides Settings.Listen
	Stdout, Stderr io.Writer
	// OnReport is called with what ranks report, in each rank's order, and
	// never twice at once. It may be nil, and must not block for long.
	OnReport func(rank int, kind, text string)
	// OnEnd, if set, gets the outcome before Run waits for uploads and output, which a
	// hung disk can block.
	OnEnd func(Outcome)
	// Gate, if set, delays the end of the exchange with the key GateKey until it is closed.
	Gate    <-chan struct{}
	GateKey string
}

// Outcome is how a run ended.
type Outcome struct {
	Code   int    // exit code for the launcher's process
	Reason string // why, "" where all is well; names the rank or node
	Rank   int    // that was the reason, -1 where none was
	Cause  string // a stable code for the reason, as in record.Outcome
}

// check returns all that is wrong with a job.
func (j *Job) check() error {
	var wrong []error
	if j.Nodes < 1 || j.Ranks < 1 {
		wrong = append(wrong, fmt.Errorf("a run of %d nodes with %d ranks each: both must be 1 or more", j.Nodes, j.Ranks))
	}
	if j.Deadline < 100*time.Millisecond {
		wrong = append(wrong, fmt.Errorf("launcher.deadline: %v is too short; use 1s or more", j.Deadline))
	}
	if j.StartWithin <= 0 {
		wrong = append(wrong, fmt.Errorf("launcher.start_within: %v is too short; use 1s or more", j.StartWithin))
	}
	if j.Placer == nil && j.Cluster == nil || j.Stdout == nil || j.Stderr == nil {
		wrong = append(wrong, errors.New("a job needs a Placer, Stdout and Stderr"))
	}
	return errors.Join(wrong...)
}

// Run starts a job's processes and blocks until all have ended and nothing is
// left of them. When ctx ends, every rank is asked to end after the step at
// hand; the outcome's code is then that of the cause's method ExitCode() int,
// or 130. An error means that nothing was started.
func Run(ctx context.Context, job Job) (Outcome, error) {
	if err := job.check(); err != nil {
		return Outcome{}, err
	}
	logs, err := filepath.Abs(filepath.Join(job.Dir, "logs"))
	if err != nil {
		return Outcome{}, err
	}
	if err := os.MkdirAll(logs, 0o777); err != nil {
		return Outcome{}, fmt.Errorf("creating the log directory: %w", err)
	}
	listener, address, err := job.listen()
	if err != nil {
		return Outcome{}, err
	}
	defer listener.Close()
	known, certificate, err := newControl()
	if err != nil {
		return Outcome{}, fmt.Errorf("generating the run's TLS key: %w", err)
	}
	known.Address = address
	if err := known.write(job.Dir); err != nil {
		return Outcome{}, fmt.Errorf("writing the control file: %w", err)
	}
	defer os.Remove(controlPath(job.Dir))

	printer := newPrinter(job.Stdout, job.Stderr, logs)
	defer printer.close()
	for r := range job.Nodes * job.Ranks { // a rank that prints nothing has an empty log
		appendLog(logs, r, nil)
	}
	service := &service{
		control: known, timing: job.timing(), tokens: &joinTokens{}, perNode: job.Ranks, printer: printer,
		events: make(chan event), done: make(chan struct{}),
	}
	server := grpc.NewServer(
		grpc.Creds(credentials.NewTLS(&tls.Config{MinVersion: tls.VersionTLS13, Certificates: []tls.Certificate{certificate}})),
		grpc.MaxRecvMsgSize(maxMessage), grpc.MaxSendMsgSize(maxMessage),
		grpc.ConnectionTimeout(job.Deadline), grpc.WaitForHandlers(true),
	)
	pb.RegisterControlServer(server, service)
	pb.RegisterFilesServer(server, &fileService{control: known, dir: job.Dir, served: job.Serve})
	var serving sync.WaitGroup
	serving.Go(func() { server.Serve(listener) }) // ends by Stop
	defer func() {
		close(service.done)
		server.Stop()
		serving.Wait()
	}()
	g := newGang(&job, known, service.tokens)
	g.status = func(line string) { printer.lines <- printedLine{rank: -1, text: []byte(line)} }
	outcome := g.run(ctx, service.events)
	if job.OnEnd != nil {
		job.OnEnd(outcome)
	}
	return outcome, nil
}
