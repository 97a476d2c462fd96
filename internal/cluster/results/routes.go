package results

import (
	"context"
	"crypto/subtle"
	"fmt"
	"io"
	"net"
	"net/http"
	"sync"
	"time"
)

// Routes are handlers by their patterns for http.ServeMux.
type Routes map[string]func(http.ResponseWriter, *http.Request) error

// Server returns a server of the routes for those who have the token. It calls track with 1 before each of their
// requests, and with -1 after it.
func (routes Routes) Server(tokenDigest string, track func(change int)) *http.Server {
	mux := http.NewServeMux()
	for pattern, serve := range routes {
		mux.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) {
			if subtle.ConstantTimeCompare([]byte(TokenDigest(r.Header.Get(tokenHeader))), []byte(tokenDigest)) != 1 {
				http.Error(w, "wrong token", http.StatusUnauthorized)
				return
			}
			track(1)
			defer track(-1)
			w.Header().Set("Content-Type", "application/octet-stream") // the pod proxy rewrites HTML
			if err := serve(w, r); err != nil {
				http.Error(w, err.Error(), http.StatusUnprocessableEntity) // a 5xx would be retried as the API server's
			}
		})
	}
	return &http.Server{Handler: mux, ReadHeaderTimeout: time.Minute}
}

// ServeClient is Serve for any routes. name is for the ReadyLine.
func ServeClient(ctx context.Context, host, name, tokenDigest string, out io.Writer, routes Routes) error {
	listener, err := net.Listen("tcp", net.JoinHostPort(host, "0"))
	if err != nil {
		return err
	}
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	routes["POST /stop"] = func(http.ResponseWriter, *http.Request) error {
		stop()
		return nil
	}
	var mu sync.Mutex
	idle, active := time.AfterFunc(idleTimeout, stop), 0
	defer idle.Stop()
	server := routes.Server(tokenDigest, func(change int) {
		mu.Lock()
		defer mu.Unlock()
		if active += change; active == 0 {
			idle.Reset(idleTimeout)
		} else {
			idle.Stop()
		}
	})
	fmt.Fprintf(out, ReadyLine, name, listener.Addr().(*net.TCPAddr).Port)
	failed := make(chan error, 1)
	go func() { failed <- server.Serve(listener) }()
	select {
	case err := <-failed:
		return err
	case <-ctx.Done():
	}
	// Without its response, a proxy would make the client repeat the request to stop.
	grace, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
	defer cancel()
	_ = server.Shutdown(grace)
	return server.Close()
}
