package launcher

import (
	"context"
	"fmt"
	"os"
	"strings"

	pb "github.com/gofsdp/gofsdp/launcher/gofsdpv1"
)

func (s *fileService) Read(ctx context.Context, r *pb.Extent) (*pb.Chunk, error) {
	if !s.control.authenticated(ctx) {
		return nil, errUnauthenticated
	}
	if name, ok := strings.CutPrefix(r.Name, requestPrefix); ok {
		return s.answer(ctx, name, r.Offset)
	}
	if s.served == "" || r.Length < 0 || r.Length > maxMessage/2 {
		return nil, fmt.Errorf("%d bytes of %s are not served", r.Length, r.Name)
	}
	f, err := os.OpenInRoot(s.served, r.Name)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	chunk := &pb.Chunk{Data: make([]byte, r.Length)}
	_, err = f.ReadAt(chunk.Data, r.Offset)
	return chunk, err
}

// Download returns a function that fills dst, of at most 32 MiB, from a file in the
// launcher's Job.Serve directory, and one that closes its connection.
func (c *Client) Download() (readAt func(name string, offset int64, dst []byte) error, done func()) {
	conn, err := c.control.dial()
	if err != nil {
		return func(string, int64, []byte) error { return err }, func() {}
	}
	return func(name string, offset int64, dst []byte) error {
		chunk, err := pb.NewFilesClient(conn).Read(c.ctx, &pb.Extent{Name: name, Offset: offset, Length: int64(len(dst))})
		copy(dst, chunk.GetData())
		return transferError(c.ctx, name, err)
	}, func() { conn.Close() }
}
