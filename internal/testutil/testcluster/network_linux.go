package testcluster

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"
)

// BridgeIP is the address at which nodes reach servers started with
// [Network.Listen] or [Network.Command].
const BridgeIP = "10.77.0.1"

// Network connects nodes. Its methods are safe for concurrent use.
type Network struct {
	t      testing.TB
	dir    string
	holder *holder
	added  atomic.Int32 // number of nodes so far
}

// New creates a network that is removed, with its nodes, when the test ends.
func New(t testing.TB) *Network {
	t.Helper()
	n := &Network{t: t, dir: t.TempDir()}
	var err error
	n.holder, err = startHolder(syscall.CLONE_NEWNET, `
		ip link set lo up
		ip link add br0 address 02:77:00:00:00:01 type bridge
		ip address add `+BridgeIP+`/24 dev br0
		ip link set br0 up`)
	if err != nil {
		t.Fatalf("creating a network namespace (needs root and iproute2): %v", err)
	}
	t.Cleanup(n.holder.kill)
	if err := n.AddHost("127.0.0.1", "localhost"); err != nil {
		t.Fatal(err)
	}
	return n
}

func (n *Network) hostsFile() string { return filepath.Join(n.dir, "hosts") }

// AddHost adds a line to /etc/hosts of all present and future nodes. It replaces
// earlier lines that end with the same name.
func (n *Network) AddHost(ip string, names ...string) error {
	if err := n.removeHost(names[len(names)-1]); err != nil {
		return err
	}
	f, err := os.OpenFile(n.hostsFile(), os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o644)
	if err != nil {
		return err
	}
	_, err = fmt.Fprintln(f, ip, strings.Join(names, " "))
	return errors.Join(err, f.Close())
}

// removeHost comments lines out in place, because nodes have the file mounted.
func (n *Network) removeHost(name string) error {
	f, err := os.OpenFile(n.hostsFile(), os.O_WRONLY|os.O_CREATE, 0o644)
	if err != nil {
		return err
	}
	content, err := os.ReadFile(f.Name())
	offset := 0
	for line := range strings.Lines(string(content)) {
		if err == nil && strings.HasSuffix(line, " "+name+"\n") {
			_, err = f.WriteAt([]byte("#"), int64(offset))
		}
		offset += len(line)
	}
	return errors.Join(err, f.Close())
}

// Command returns a command that runs on the bridge, with the host's files.
func (n *Network) Command(name string, args ...string) *exec.Cmd {
	return exec.Command("nsenter", append([]string{"--target", n.holder.pid(), "--net", name}, args...)...)
}

// Listen opens a TCP listener on the bridge, for example at BridgeIP + ":0".
func (n *Network) Listen(address string) (net.Listener, error) {
	return n.inNetwork(func() (net.Listener, error) { return net.Listen("tcp", address) })
}

// DialContext connects from the bridge. The address must be numeric.
func (n *Network) DialContext(ctx context.Context, network, address string) (net.Conn, error) {
	// A name would be resolved on other threads, which are outside the namespace.
	if host, _, _ := net.SplitHostPort(address); net.ParseIP(host) == nil {
		return nil, fmt.Errorf("%q is not an IP address and port", address)
	}
	return n.inNetwork(func() (net.Conn, error) { return new(net.Dialer).DialContext(ctx, network, address) })
}

// inNetwork calls open on a thread that is in the network's namespace.
func (n *Network) inNetwork[T any](open func() (T, error)) (socket T, err error) {
	inside, err := os.Open("/proc/" + n.holder.pid() + "/ns/net")
	if err != nil {
		return socket, err
	}
	defer inside.Close()
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	outside, err := os.Open("/proc/thread-self/ns/net")
	if err != nil {
		return socket, err
	}
	defer outside.Close()
	if err := unix.Setns(int(inside.Fd()), unix.CLONE_NEWNET); err != nil {
		return socket, err
	}
	socket, err = open()
	return socket, errors.Join(err, unix.Setns(int(outside.Fd()), unix.CLONE_NEWNET))
}

// holder is a shell that keeps namespaces alive until its stdin closes. As PID 1
// of a node it also reaps orphans.
type holder struct {
	id   atomic.Int64
	kill func() // returns once the namespaces' processes are gone
}

// pid returns the holder's process ID. After kill that is 0, because another process may have got the ID.
func (h *holder) pid() string { return strconv.FormatInt(h.id.Load(), 10) }

// startHolder runs the setup script in new namespaces and waits for it to finish.
func startHolder(namespaces uintptr, setup string, args ...string) (*holder, error) {
	cmd := exec.Command("sh", append([]string{"-ec", setup + "\necho ready; cat; exit", "sh"}, args...)...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: namespaces}
	cmd.Env = []string{"PATH=" + SystemPath}
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	stdin, err := cmd.StdinPipe()
	if err != nil {
		return nil, err
	}
	stdout, err := cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	h := new(holder)
	h.id.Store(int64(cmd.Process.Pid))
	h.kill = sync.OnceFunc(func() {
		h.id.Store(0)
		stdin.Close()
		cmd.Wait()
	})
	if _, err := bufio.NewReader(stdout).ReadString('\n'); err != nil {
		h.kill()
		return nil, fmt.Errorf("namespace setup failed: %s", &stderr)
	}
	return h, nil
}

// run runs a command and includes its output in the error.
func run(cmd *exec.Cmd) error {
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%v: %w: %s", cmd, err, out)
	}
	return nil
}
