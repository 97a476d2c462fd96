package endpoint

import (
	"bufio"
	"io"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/test/bufconn"
)

func TestIdleConnectionOutlastsASlowTool(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		listener := bufconn.Listen(1 << 10)
		server := newHTTPServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
		go server.Serve(listener)
		defer server.Close()
		connection, err := listener.Dial()
		must(t, err)
		for range 2 {
			_, err = io.WriteString(connection, "GET / HTTP/1.1\r\nHost: a\r\n\r\n")
			must(t, err)
			_, err = http.ReadResponse(bufio.NewReader(connection), nil)
			must(t, err)
			time.Sleep(24 * time.Hour)
		}
	})
}
