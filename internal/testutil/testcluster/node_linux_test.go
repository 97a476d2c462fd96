package testcluster

import (
	"net/http"
	"os"
	"os/exec"
	"slices"
	"syscall"
	"testing"
	"time"
)

func TestNodesAreIsolated(t *testing.T) {
	if err := exec.Command("unshare", "--net", "--pid", "--fork", "--mount-proc", "ip", "link", "add", "type", "bridge").Run(); err != nil {
		t.Skipf("needs root, util-linux and iproute2: %v", err)
	}
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	network := New(t)
	volume := NodeOptions{Mounts: []Mount{{Source: t.TempDir(), Target: "/fsx", Writable: true}}}
	a, err := network.AddNode("a", volume)
	check(err)
	b, err := network.AddNode("b", volume)
	check(err)

	check(run(a.Command("touch", "/tmp/private", "/fsx/shared")))
	check(run(b.Command("sh", "-exc", `test -e /fsx/shared; test ! -e /tmp/private; test ! -w /usr; test -z "$(ip route show default)"; test $(uname -n) = b`)))
	_, err = os.Stat(a.Path("/tmp/private"))
	check(err)

	listener, err := network.Listen(BridgeIP + ":80")
	check(err)
	defer listener.Close()
	go http.Serve(listener, nil)
	conn, err := network.DialContext(t.Context(), "tcp", BridgeIP+":80")
	check(err)
	conn.Close()
	const connect = ": </dev/tcp/" + BridgeIP + "/80"
	check(run(a.Command("bash", "-c", connect)))
	check(a.SetPartitioned(true))
	if run(a.Command("timeout", "0.3", "bash", "-c", connect)) == nil {
		t.Error("a partitioned node reached the bridge")
	}
	check(a.SetPartitioned(false))
	check(run(a.Command("bash", "-c", connect)))

	for _, end := range []func(Process){
		func(p Process) { check(a.Signal(p.PID, syscall.SIGTERM)) },
		func(Process) { a.Kill() },
	} {
		sleep := a.Command("sleep", "60")
		check(sleep.Start())
		for ; ; time.Sleep(10 * time.Millisecond) {
			list := a.Processes()
			if i := slices.IndexFunc(list, func(p Process) bool { return p.Args[0] == "sleep" }); i >= 0 {
				end(list[i])
				break
			}
		}
		if sleep.Wait() == nil {
			t.Error("the process was not killed")
		}
	}
}
