package launcher

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"net"
	"strconv"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	pb "github.com/gofsdp/gofsdp/launcher/gofsdpv1"
)

func TestRequestExceedsMessageLimit(t *testing.T) {
	ctl, certificate, controlErr := newControl()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err = errors.Join(err, controlErr); err != nil {
		t.Fatal(err)
	}
	ctl.Address = listener.Addr().String()
	content := bytes.Repeat([]byte("0123456"), maxMessage/7+1)
	server := grpc.NewServer(grpc.Creds(credentials.NewTLS(&tls.Config{Certificates: []tls.Certificate{certificate}})))
	pb.RegisterFilesServer(server, &fileService{control: ctl, onRequest: func(_ context.Context, name string) ([]byte, error) {
		size, err := strconv.Atoi(name)
		return content[:size], err
	}})
	go server.Serve(listener)
	defer server.Stop()
	c := &Client{control: ctl, ctx: t.Context()}
	for _, size := range []int{0, chunkSize, len(content)} {
		if got, err := c.Request(strconv.Itoa(size)); err != nil || !bytes.Equal(got, content[:size]) {
			t.Errorf("got %d of %d bytes, %v", len(got), size, err)
		}
	}
	if _, err := c.Request("text"); err == nil || !strings.Contains(err.Error(), "invalid syntax") {
		t.Errorf("got %v, want the launcher's error", err)
	}
}
