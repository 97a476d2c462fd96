package kube

import (
	"io"
	"net"
	"net/http"
	"net/http/httptest"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/streaming/pkg/httpstream"
	"k8s.io/streaming/pkg/httpstream/spdy"

	"github.com/gofsdp/gofsdp/internal/testutil/testcluster"
)

const crashLog = "ray: command not found"

// servePortForward serves the part of the kubelet's API to which the API server passes
// port-forwards and requests for the log of a crashed container. All nodes have the bridge's address.
func (k *kubelet) servePortForward() {
	routes := http.NewServeMux()
	routes.HandleFunc("/portForward/"+namespace+"/{pod}", k.portForward)
	routes.HandleFunc("/containerLogs/", func(w http.ResponseWriter, r *http.Request) {
		if r.FormValue("previous") == "true" {
			io.WriteString(w, crashLog+"\n")
		}
	})
	server := httptest.NewUnstartedServer(routes)
	server.Listener.Close()
	var err error
	server.Listener, err = k.api.network.Listen(testcluster.BridgeIP + ":10250")
	check(k.t, err)
	server.StartTLS()
	k.t.Cleanup(func() { server.Listener.Close() })
}

func (k *kubelet) portForward(w http.ResponseWriter, r *http.Request) {
	pod := k.sandbox(r.PathValue("pod"))
	if _, err := httpstream.Handshake(r, w, []string{"portforward.k8s.io"}); err != nil || pod == nil {
		return
	}
	tunnel := spdy.NewResponseUpgrader().UpgradeResponse(w, r, func(stream httpstream.Stream, replied <-chan struct{}) error {
		if stream.Headers().Get(corev1.StreamType) != corev1.StreamTypeData {
			return nil
		}
		go func() {
			<-replied
			defer stream.Close()
			conn, err := k.api.network.DialContext(r.Context(), "tcp", net.JoinHostPort(pod.IP, stream.Headers().Get(corev1.PortHeader)))
			if err != nil {
				return
			}
			go func() {
				io.Copy(conn, stream)
				conn.Close()
			}()
			io.Copy(stream, conn)
		}()
		return nil
	})
	if tunnel != nil {
		<-tunnel.CloseChan()
	}
}

func (k *kubelet) sandbox(pod string) *testcluster.Node {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.sandboxes[pod]
}
