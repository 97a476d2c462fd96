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

// Job describes one attempt at a training run: its processes, configuration and callbacks.
type Job struct {
	Settings
	Run         string   // name of the run
	Attempt     int      // attempt number, starting at 0
	Nodes       int      // number of nodes, each with one agent
	Ranks       int      // ranks per node
	Mesh        string   // device mesh; opaque to the launcher and passed to the ranks
	Config      []byte   // the resolved configuration, passed to the ranks
	Environment []string // NAME=value pairs added to every rank's environment
	Dir         string   // the run directory, which must exist
	Serve       string   // a directory that ranks may read with Client.Download; optional

	Placer         Placer
	Cluster        ClusterPlacer // used instead of Placer if set
	Listen         string        // overrides Settings.Listen
	Stdout, Stderr io.Writer
	// OnReport, if set, receives each Client.Report. Calls are never concurrent, and keep each rank's order. It must
	// not block for long.
	OnReport func(rank int, kind, text string)
	// OnRequest, if set, answers Client.Request. Calls may be concurrent. It is called for each MiB of an answer,
	// and must then return the same bytes. Use it for what is too large for Config, of which each rank gets a copy.
	OnRequest func(ctx context.Context, name string) ([]byte, error)
	// OnEnd, if set, gets the outcome before Run waits for uploads and output, which a
	// hung disk can block.
	OnEnd func(Outcome)
	// Gate, if set, holds back the result of the exchange with the key GateKey until the channel is closed.
	Gate    <-chan struct{}
	GateKey string
}

// Outcome is how a run ended.
type Outcome struct {
	Code   int    // exit code for the launcher's process
	Reason string // message that names the failed rank or node; "" on success
	Rank   int    // the rank that caused the failure, or -1
	Cause  string // a stable code for the reason, as in record.Outcome
}

// check validates a job and returns all its errors at once.
func (j *Job) check() error {
	var errs []error
	if j.Nodes < 1 || j.Ranks < 1 {
		errs = append(errs, fmt.Errorf("a run of %d nodes with %d ranks each: both must be 1 or more", j.Nodes, j.Ranks))
	}
	if j.Deadline < 100*time.Millisecond {
		errs = append(errs, fmt.Errorf("launcher.deadline: %v is too short; use 1s or more", j.Deadline))
	}
	if j.StartWithin <= 0 {
		errs = append(errs, fmt.Errorf("launcher.start_within: %v is too short; use 1s or more", j.StartWithin))
	}
	if j.Placer == nil && j.Cluster == nil || j.Stdout == nil || j.Stderr == nil {
		errs = append(errs, errors.New("a job needs a Placer, Stdout and Stderr"))
	}
	return errors.Join(errs...)
}

// Run starts a job's processes and blocks until all have exited and been cleaned up. If ctx is canceled, every rank is
// asked to stop after the current step; the outcome's code then comes from the ExitCode() int method of ctx's cause, or
// is 130. An error means that nothing was started.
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
	ctl, certificate, err := newControl()
	if err != nil {
		return Outcome{}, fmt.Errorf("generating the run's TLS key: %w", err)
	}
	ctl.Address = address
	if err := ctl.write(job.Dir); err != nil {
		return Outcome{}, fmt.Errorf("writing the control file: %w", err)
	}
	defer os.Remove(controlPath(job.Dir))

	printer := newPrinter(job.Stdout, job.Stderr, logs)
	defer printer.close()
	for r := range job.Nodes * job.Ranks { // create every rank's log, even if it prints nothing
		appendLog(logs, r, nil)
	}
	service := &service{
		control: ctl, timing: job.timing(), tokens: &joinTokens{}, perNode: job.Ranks, printer: printer,
		events: make(chan event), done: make(chan struct{}),
	}
	server := grpc.NewServer(
		grpc.Creds(credentials.NewTLS(&tls.Config{MinVersion: tls.VersionTLS13, Certificates: []tls.Certificate{certificate}})),
		grpc.MaxRecvMsgSize(maxMessage), grpc.MaxSendMsgSize(maxMessage),
		grpc.ConnectionTimeout(job.Deadline), grpc.WaitForHandlers(true),
	)
	pb.RegisterControlServer(server, service)
	pb.RegisterFilesServer(server, &fileService{control: ctl, dir: job.Dir, served: job.Serve, onRequest: job.OnRequest})
	var serving sync.WaitGroup
	serving.Go(func() { server.Serve(listener) }) // returns when server.Stop is called
	defer func() {
		close(service.done)
		server.Stop()
		serving.Wait()
	}()
	g := newGang(&job, ctl, service.tokens)
	g.status = func(line string) { printer.lines <- printedLine{rank: -1, text: []byte(line)} }
	outcome := g.run(ctx, service.events)
	if job.OnEnd != nil {
		job.OnEnd(outcome)
	}
	return outcome, nil
}
