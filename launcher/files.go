package launcher

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/gofsdp/gofsdp/internal/base/atomicfile"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	pb "github.com/gofsdp/gofsdp/launcher/gofsdpv1"
)

// chunkSize, with gRPC's flow control, bounds the launcher's memory per upload.
const chunkSize = 1 << 20

// fileService stores uploads in the run directory.
type fileService struct {
	pb.UnimplementedFilesServer
	control control
	dir     string
	served  string // Job.Serve

	onRequest func(context.Context, string) ([]byte, error)
}

var errUnauthenticated = status.Error(codes.Unauthenticated, "transfers need the run's secret")

func (s *fileService) Upload(stream grpc.ClientStreamingServer[pb.Chunk, pb.Stored]) (err error) {
	defer func() { err = withStatus(err) }()
	if !s.control.authenticated(stream.Context()) {
		return errUnauthenticated
	}
	chunk, err := stream.Recv()
	if err != nil {
		return err
	}
	// Reject top-level files: they are run metadata, which only the launcher writes.
	if !filepath.IsLocal(chunk.Name) || filepath.Dir(filepath.Clean(chunk.Name)) == "." {
		return fmt.Errorf("%q is not in a subdirectory of the run directory", chunk.Name)
	}
	path := filepath.Join(s.dir, chunk.Name)
	if err := os.MkdirAll(filepath.Dir(path), 0o777); err != nil {
		return err
	}
	err = atomicfile.WriteFunc(path, 0o666, func(f *os.File) (err error) {
		for ; err == nil; chunk, err = stream.Recv() {
			if _, err := f.Write(chunk.Data); err != nil {
				return err
			}
		}
		if errors.Is(err, io.EOF) {
			return nil
		}
		return err
	})
	if err != nil {
		return err
	}
	return stream.SendAndClose(&pb.Stored{})
}

func (s *fileService) Commit(ctx context.Context, r *pb.Rename) (_ *pb.Stored, err error) {
	defer func() { err = withStatus(err) }()
	if !s.control.authenticated(ctx) {
		return nil, errUnauthenticated
	}
	if !filepath.IsLocal(r.From) || !filepath.IsLocal(r.To) {
		return nil, fmt.Errorf("%q or %q is outside the run directory", r.From, r.To)
	}
	to := filepath.Join(s.dir, r.To)
	if _, err := os.Lstat(to); err == nil {
		return nil, fmt.Errorf("%s already exists", to)
	}
	if err := os.Rename(filepath.Join(s.dir, r.From), to); err != nil {
		return nil, err
	}
	return &pb.Stored{}, atomicfile.SyncDir(filepath.Dir(to))
}

// Upload creates a file in a subdirectory of the launcher's run directory. The file
// appears, synced, when Close succeeds. Each upload has its own connection, so it
// cannot delay heartbeats.
func (c *Client) Upload(name string) (io.WriteCloser, error) { return c.control.upload(c.ctx, name) }

// Commit durably renames a directory of uploads. The new name must not exist.
func (c *Client) Commit(from, to string) error {
	conn, err := c.control.dial()
	if err == nil {
		defer conn.Close()
		_, err = pb.NewFilesClient(conn).Commit(c.ctx, &pb.Rename{From: from, To: to})
	}
	return transferError(c.ctx, to, err)
}

type upload struct {
	ctx    context.Context
	name   string
	conn   *grpc.ClientConn
	stream grpc.ClientStreamingClient[pb.Chunk, pb.Stored]
	err    error
}

func (c control) upload(ctx context.Context, name string) (io.WriteCloser, error) {
	conn, err := c.dial()
	if err != nil {
		return nil, transferError(ctx, name, err)
	}
	u := &upload{ctx: ctx, name: name, conn: conn}
	if u.stream, err = pb.NewFilesClient(conn).Upload(ctx); err != nil {
		conn.Close()
		return nil, transferError(ctx, name, err)
	}
	u.send(&pb.Chunk{Name: name})
	return u, nil
}

func (u *upload) send(chunk *pb.Chunk) {
	if u.err != nil {
		return
	}
	err := u.stream.Send(chunk)
	if errors.Is(err, io.EOF) { // the launcher has ended the stream; its status has the cause
		_, err = u.stream.CloseAndRecv()
	}
	u.err = transferError(u.ctx, u.name, err)
}

func (u *upload) Write(p []byte) (n int, err error) {
	for part := range slices.Chunk(p, chunkSize) {
		u.send(&pb.Chunk{Data: part})
		if u.err != nil {
			break
		}
		n += len(part)
	}
	return n, u.err
}

func (u *upload) Close() error {
	defer u.conn.Close()
	if u.err != nil {
		return u.err
	}
	_, err := u.stream.CloseAndRecv()
	return transferError(u.ctx, u.name, err)
}

// diskCauses are the cause codes that a transfer's gRPC status carries to the rank.
var diskCauses = map[codes.Code]string{codes.ResourceExhausted: exit.CauseDiskFull, codes.DataLoss: exit.CauseIOError}

// withStatus converts a disk error on the launcher to its gRPC status in diskCauses. Other errors pass through.
func withStatus(err error) error {
	for code, cause := range diskCauses {
		if exit.Cause(exit.Failure, err) == cause {
			return status.Error(code, err.Error())
		}
	}
	return err
}

func transferError(ctx context.Context, name string, err error) error {
	if err == nil {
		return nil
	}
	if ctx.Err() != nil {
		return fmt.Errorf("transferring %s: %w", filepath.Base(name), context.Cause(ctx))
	}
	s := status.Convert(err)
	err = fmt.Errorf("transferring %s: launcher: %s", filepath.Base(name), s.Message())
	if s.Code() == codes.Unavailable {
		return exit.WithCode(err, exit.Lost)
	}
	return exit.WithCause(err, diskCauses[s.Code()])
}
