package testcluster

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
)

// SystemPath is the default PATH on a node.
const SystemPath = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"

// Mount makes a file or directory of the host visible on a node.
type Mount struct {
	Source, Target string
	Writable       bool
}

// NodeOptions describes what a node has besides the host's system directories.
type NodeOptions struct {
	Mounts []Mount
	Env    []string // NAME=value, for all commands; nothing is inherited from the test
}

// Node is an isolated machine whose interface eth0 is on a Network.
type Node struct {
	Name, IP string

	network *Network
	holder  *holder
	root    string
	port    string // the bridge's end of the veth pair
	env     []string
}

// nodeSetup takes the host name, the root directory, and triples of source,
// target and mode. The Ray bootstrap file stops Ray's cloud metadata look-ups.
const nodeSetup = `
	mount --make-rprivate /
	echo "$1" >/proc/sys/kernel/hostname
	mkdir "$2"; mount --bind "$2" "$2"; cd "$2"; shift 2
	mkdir -p dev proc sys root tmp var/tmp .host
	echo '{}' >root/ray_bootstrap_config.yaml
	mount --rbind /dev dev
	mount -t tmpfs tmpfs dev/shm
	mount -t proc proc proc
	mount -t sysfs -o ro sysfs sys
	while [ $# -gt 0 ]; do
		if [ -d "$1" ]; then mkdir -p ".$2"
		elif [ ! -e ".$2" ]; then mkdir -p "$(dirname ".$2")"; : >".$2"
		fi
		mount --bind -o "$3" "$1" ".$2"; shift 3
	done
	pivot_root . .host; cd /; umount -l /.host`

// AddNode starts a node with the given host name. HOME is /root, and empty.
func (n *Network) AddNode(name string, o NodeOptions) (*Node, error) {
	number := strconv.Itoa(int(n.added.Add(1)) + 9)
	node := &Node{
		Name: name, IP: "10.77.0." + number,
		network: n, root: filepath.Join(n.dir, number), port: "veth" + number,
		env: append([]string{"PATH=" + SystemPath, "HOME=/root", "LANG=C.UTF-8", "HOSTNAME=" + name}, o.Env...),
	}
	args := []string{name, node.root}
	for _, dir := range []string{"/usr", "/bin", "/sbin", "/lib", "/lib64", "/etc"} {
		if _, err := os.Stat(dir); err == nil {
			args = append(args, dir, dir, "ro")
		}
	}
	args = append(args, n.hostsFile(), "/etc/hosts", "ro")
	for _, m := range o.Mounts {
		mode := "ro"
		if m.Writable {
			mode = "rw"
		}
		args = append(args, m.Source, m.Target, mode)
	}
	const namespaces = syscall.CLONE_NEWNET | syscall.CLONE_NEWNS | syscall.CLONE_NEWPID | syscall.CLONE_NEWIPC | syscall.CLONE_NEWUTS
	var err error
	if node.holder, err = startHolder(namespaces, nodeSetup, args...); err != nil {
		return nil, fmt.Errorf("node %s: %w", name, err)
	}
	n.t.Cleanup(node.Kill)
	if err := run(n.Command("ip", "link", "add", node.port, "up", "master", "br0",
		"type", "veth", "peer", "name", "eth0", "netns", node.holder.pid())); err != nil {
		return nil, err
	}
	if err := run(node.Command("sh", "-ec", "ip link set lo up; ip address add "+node.IP+"/24 dev eth0; ip link set eth0 up")); err != nil {
		return nil, err
	}
	return node, n.AddHost(node.IP, name)
}

// Command returns a command that runs on the node, in its home directory. The
// caller may append to its Env. Its Process is a wrapper that does not forward
// signals: use [Node.Signal].
func (n *Node) Command(name string, args ...string) *exec.Cmd {
	enter := []string{"--target", n.holder.pid(), "--net", "--mount", "--pid", "--ipc", "--uts", "/usr/bin/env", "--chdir=/root", name}
	cmd := exec.Command("nsenter", append(enter, args...)...)
	cmd.Env = append(cmd.Env, n.env...)
	return cmd
}

// Path returns where the host sees one of the node's private files. It stays
// valid after Kill.
func (n *Node) Path(path string) string { return filepath.Join(n.root, path) }

// Kill sends SIGKILL to all of the node's processes and waits until they are gone.
func (n *Node) Kill() { n.holder.kill() }

// SetPartitioned starts or stops silently dropping all of the node's traffic.
func (n *Node) SetPartitioned(partitioned bool) error {
	if partitioned {
		return run(n.network.Command("ip", "link", "set", n.port, "nomaster"))
	}
	return run(n.network.Command("ip", "link", "set", n.port, "master", "br0"))
}

// Process is a live process on a node.
type Process struct {
	PID  int // in the node's PID namespace
	Args []string
}

// Processes lists the node's processes; there are none after Kill.
func (n *Node) Processes() []Process {
	var list []Process
	files, _ := filepath.Glob("/proc/" + n.holder.pid() + "/root/proc/[0-9]*/cmdline")
	for _, file := range files {
		// Zombies have an empty command line.
		if text, _ := os.ReadFile(file); len(text) > 0 {
			pid, _ := strconv.Atoi(filepath.Base(filepath.Dir(file)))
			list = append(list, Process{pid, strings.Split(strings.TrimRight(string(text), "\x00"), "\x00")})
		}
	}
	return list
}

// ProcFile returns the content of /proc/PID/name, or "" if the process is gone.
func (n *Node) ProcFile(pid int, name string) string {
	text, _ := os.ReadFile(fmt.Sprintf("/proc/%s/root/proc/%d/%s", n.holder.pid(), pid, name))
	return string(text)
}

// Signal sends a signal to one of the node's processes.
func (n *Node) Signal(pid int, signal syscall.Signal) error {
	return run(n.Command("sh", "-c", fmt.Sprintf("kill -%d %d", signal, pid)))
}

// NoRayStatistics is the environment that stops Ray from collecting statistics, which no test reads.
var NoRayStatistics = []string{"RAY_enable_metrics_collection=0", "RAY_task_events_report_interval_ms=0", "REPORTER_UPDATE_INTERVAL_MS=600000"}

// RayImage returns the options of a node that has Ray on its PATH, from the
// virtual environment at the absolute path venv. Telemetry is off.
func RayImage(venv string) (NodeOptions, error) {
	python, err := filepath.EvalSymlinks(filepath.Join(venv, "bin", "python"))
	if err != nil {
		return NodeOptions{}, err
	}
	// The environment may reach its interpreter through another directory, such as one of pyenv's.
	config, err := os.ReadFile(filepath.Join(venv, "pyvenv.cfg"))
	if err != nil {
		return NodeOptions{}, err
	}
	_, home, _ := strings.Cut(string(config), "home = ")
	home, _, _ = strings.Cut(home, "\n")
	var mounts []Mount
	for _, dir := range slices.Compact([]string{filepath.Dir(filepath.Dir(python)), filepath.Dir(home), venv}) {
		mounts = append(mounts, Mount{Source: dir, Target: dir})
	}
	return NodeOptions{
		Mounts: mounts,
		Env: []string{
			"PATH=" + filepath.Join(venv, "bin") + ":" + SystemPath,
			"RAY_USAGE_STATS_ENABLED=0",
			"SSL_CERT_FILE=/dev/null", // no node reaches a public server, and every Python process would parse the CA bundle
			// All nodes share one machine's memory and cores.
			"RAY_memory_monitor_refresh_ms=0",
			"RAY_enable_worker_prestart=0",
			"RAY_raylet_start_wait_time_s=300",
			"RAY_agent_register_timeout_ms=300000",
			"RAY_worker_register_timeout_seconds=300",
			"RAY_DASHBOARD_SUBPROCESS_MODULE_WAIT_READY_TIMEOUT=300",
		},
	}, nil
}
