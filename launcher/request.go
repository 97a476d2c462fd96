package launcher

import (
	"context"
	"fmt"

	pb "github.com/gofsdp/gofsdp/launcher/gofsdpv1"
)

// requestPrefix marks a read as a Client.Request. No file name has it.
const requestPrefix = "\x00"

// Request returns the answer of the launcher's Job.OnRequest, which may have any size. It uses a
// connection of its own, so it cannot delay heartbeats.
func (c *Client) Request(name string) (answer []byte, _ error) {
	conn, err := c.control.dial()
	if err != nil {
		return nil, transferError(c.ctx, name, err)
	}
	defer conn.Close()
	for {
		chunk, err := pb.NewFilesClient(conn).Read(c.ctx, &pb.Extent{Name: requestPrefix + name, Offset: int64(len(answer))})
		if err != nil {
			return nil, transferError(c.ctx, name, err)
		}
		answer = append(answer, chunk.Data...)
		if len(chunk.Data) < chunkSize {
			return answer, nil
		}
	}
}

func (s *fileService) answer(ctx context.Context, name string, offset int64) (*pb.Chunk, error) {
	if s.onRequest == nil || offset < 0 {
		return nil, fmt.Errorf("the request %q is not served", name)
	}
	answer, err := s.onRequest(ctx, name)
	rest := answer[min(offset, int64(len(answer))):]
	return &pb.Chunk{Data: rest[:min(len(rest), chunkSize)]}, err
}
