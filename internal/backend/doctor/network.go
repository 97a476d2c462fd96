package doctor

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
)

// Network describes the adapters, interfaces and plugins that NCCL can use to reach other machines.
type Network struct {
	Installer  string    `json:"efa_installer,omitempty"` // version of the AWS EFA installer, if it was run
	Adapters   []Adapter `json:"adapters"`                // RDMA devices, including EFA
	Verbs      []string  `json:"verbs"`                   // the /dev/infiniband/uverbs* device files
	FabricInfo Fabrics   `json:"fi_info"`
	Plugins    []Plugin  `json:"nccl_plugins"`
	Interfaces []string  `json:"interfaces"` // names of the IP network interfaces
}

// Adapter is an RDMA device listed in /sys/class/infiniband.
type Adapter struct {
	Name  string `json:"name"`
	PCI   string `json:"pci"`   // PCI vendor and device IDs, such as "1d0f:efa1"
	State string `json:"state"` // state of the first port, such as "ACTIVE"
	EFA   bool   `json:"efa"`
}

// Fabrics is the parsed output of libfabric's fi_info -p efa.
type Fabrics struct {
	Path      string   `json:"path,omitempty"` // path of fi_info; empty if it is not installed
	Problem   string   `json:"problem,omitempty"`
	Endpoints []Fabric `json:"endpoints,omitempty"`
}

// Fabric is one endpoint entry in the output of fi_info.
type Fabric struct {
	Provider string `json:"provider"`
	Fabric   string `json:"fabric"`
	Domain   string `json:"domain"`
	Version  string `json:"version"`
	Type     string `json:"type"` // endpoint type, such as FI_EP_RDM (reliable datagram)
	Protocol string `json:"protocol"`
}

// Plugin is an NCCL network plugin library found on disk.
type Plugin struct {
	Path    string `json:"path"`              // with symlinks resolved
	Version string `json:"version,omitempty"` // from the start-up banner embedded in the library
	Found   bool   `json:"found"`             // whether NCCL would find it with the current environment
}

// Paths that the AWS EFA installer creates.
const (
	efaPackageList = "/opt/amazon/efa_installed_packages"
	efaBin         = "/opt/amazon/efa/bin"
	ofiNCCL        = "/opt/amazon/ofi-nccl"
)

func (s Sources) network(settings []Setting) Network {
	n := Network{
		Adapters: []Adapter{}, Verbs: append([]string{}, s.glob("/dev/infiniband/uverbs*")...),
		Plugins: s.plugins(settings), Interfaces: []string{},
	}
	if text, ok := strings.CutPrefix(s.line(efaPackageList), "# EFA installer version: "); ok {
		n.Installer, _, _ = strings.Cut(text, "\n")
	}
	for _, path := range s.glob("/sys/class/infiniband/*") {
		id := func(file string) string { return strings.TrimPrefix(s.line(path+"/device/"+file), "0x") }
		a := Adapter{Name: filepath.Base(path), PCI: id("vendor") + ":" + id("device")}
		_, a.State, _ = strings.Cut(s.line(path+"/ports/1/state"), ": ") // the file reads like "4: ACTIVE"
		a.EFA = strings.HasPrefix(a.PCI, "1d0f:efa")
		n.Adapters = append(n.Adapters, a)
	}
	for _, path := range s.glob("/sys/class/net/*") {
		name := filepath.Base(path)
		if len(s.glob(path+"/ifindex")) > 0 {
			n.Interfaces = append(n.Interfaces, name)
		}
	}
	n.FabricInfo = s.fabrics()
	return n
}

// fabrics runs fi_info -p efa, if it is installed, and parses its output.
func (s Sources) fabrics() (f Fabrics) {
	for _, dir := range append(filepath.SplitList(s.env("PATH")), efaBin) {
		file := filepath.Join(dir, "fi_info")
		if info, err := os.Stat(s.Root + file); filepath.IsAbs(file) && err == nil && info.Mode().IsRegular() {
			f.Path = file
			break
		}
	}
	if f.Path == "" {
		return f
	}
	timeout := s.fiInfoTimeout
	if timeout == 0 {
		timeout = 20 * time.Second
	}
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, s.Root+f.Path, "-p", "efa")
	cmd.Env = s.environ()
	cmd.WaitDelay = time.Second
	var stderr strings.Builder
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	f.Endpoints = parseFabrics(string(out))
	switch message := firstLine(stderr.String()); {
	case ctx.Err() != nil:
		f.Problem = fmt.Sprintf("fi_info -p efa timed out after %v", timeout)
	case err != nil && message != "":
		f.Problem = "fi_info -p efa failed: " + message
	case err != nil:
		f.Problem = fmt.Sprintf("fi_info -p efa failed: %v", err)
	case len(f.Endpoints) == 0:
		f.Problem = "fi_info -p efa lists no provider"
	}
	return f
}

func firstLine(text string) string {
	text, _, _ = strings.Cut(strings.TrimSpace(text), "\n")
	return text
}

// parseFabrics parses the output of fi_info, in which each entry starts with an unindented provider line:
//
//	provider: efa
//	    fabric: efa-direct
//	    type: FI_EP_RDM
func parseFabrics(text string) (list []Fabric) {
	for line := range strings.Lines(text) {
		key, value, ok := strings.Cut(strings.TrimSpace(line), ": ")
		if ok && key == "provider" {
			list = append(list, Fabric{Provider: value})
		}
		if !ok || len(list) == 0 {
			continue
		}
		f := &list[len(list)-1]
		switch key {
		case "fabric":
			f.Fabric = value
		case "domain":
			f.Domain = value
		case "version":
			f.Version = value
		case "type":
			f.Type = value
		case "protocol":
			f.Protocol = value
		}
	}
	return list
}

// pluginNames are the usual file names of NCCL's network plugin; the second is NCCL's default. NCCL_NET_PLUGIN may give
// a path, a file name, or the suffix after "libnccl-net-" (NCCL's src/plugin/net.cc).
var pluginNames = []string{"libnccl-net-ofi.so", "libnccl-net.so"}

// pluginDirs are common plugin install directories that the dynamic loader may not search.
var pluginDirs = []string{ofiNCCL + "/lib64", ofiNCCL + "/lib", ofiNCCL + "/lib/*-linux-gnu", "/opt/aws-ofi-nccl/lib*", "/usr/local/lib*"}

// plugins lists NCCL's network plugins without duplicates, starting with those that NCCL would find. It does not dlopen
// them, because loading a plugin changes the environment.
func (s Sources) plugins(settings []Setting) []Plugin {
	list := []Plugin{}
	root, _ := filepath.EvalSymlinks(s.Root) // an empty Root means this machine's file system
	add := func(path string, found bool) {
		real, err := filepath.EvalSymlinks(s.Root + path)
		if err != nil {
			return
		}
		path = strings.TrimPrefix(real, root)
		if !slices.ContainsFunc(list, func(p Plugin) bool { return p.Path == path }) {
			list = append(list, Plugin{Path: path, Version: pluginVersion(real), Found: found})
		}
	}
	wanted := wantedPlugins(valueOf(settings, "NCCL_NET_PLUGIN"))
	for _, name := range wanted {
		if filepath.IsAbs(name) {
			add(name, true)
			continue
		}
		for _, dir := range s.loaderDirs() {
			add(filepath.Join(dir, name), true)
		}
	}
	for _, pattern := range append(s.loaderDirs(), pluginDirs...) {
		for _, name := range pluginNames {
			for _, path := range s.glob(filepath.Join(pattern, name)) {
				add(path, false)
			}
		}
	}
	return list
}

// wantedPlugins returns the library names that NCCL tries to load for a value of NCCL_NET_PLUGIN.
func wantedPlugins(value string) (names []string) {
	if value == "" {
		return []string{"libnccl-net.so"}
	}
	for name := range strings.SplitSeq(value, ",") {
		switch {
		case name == "none" || name == "STATIC_PLUGIN":
		case strings.Contains(name, "/") || strings.HasPrefix(name, "lib") && strings.HasSuffix(name, ".so"):
			names = append(names, name)
		default:
			names = append(names, "libnccl-net-"+name+".so")
		}
	}
	return names
}

// loaderDirs returns the directories that the dynamic loader searches for libraries.
func (s Sources) loaderDirs() (list []string) {
	add := func(dir string) {
		if dir = strings.TrimSpace(dir); filepath.IsAbs(dir) {
			list = append(list, filepath.Clean(dir))
		}
	}
	for _, dir := range filepath.SplitList(s.env("LD_LIBRARY_PATH")) {
		add(dir)
	}
	for _, file := range append([]string{"/etc/ld.so.conf"}, s.glob("/etc/ld.so.conf.d/*.conf")...) {
		text, _ := s.read(file)
		for line := range strings.Lines(text) {
			add(line) // add skips includes and comments, which are not absolute paths
		}
	}
	for _, pattern := range []string{"/lib64", "/usr/lib64", "/lib/*-linux-gnu", "/usr/lib/*-linux-gnu", "/lib", "/usr/lib"} {
		list = append(list, s.glob(pattern)...)
	}
	return list
}

var pluginBanner = lazyregexp.New(`aws-ofi-nccl (\d+\.\d+\.\d+[\w.-]*)`)

// pluginVersion extracts the version from the banner in a plugin's binary: "Initializing aws-ofi-nccl 1.18.0".
func pluginVersion(file string) string {
	const maxSize = 64 << 20 // a real plugin is only a few MiB
	if info, err := os.Stat(file); err != nil || info.Size() > maxSize {
		return ""
	}
	text, err := os.ReadFile(file)
	if err != nil {
		return ""
	}
	if m := pluginBanner.FindSubmatch(text); m != nil {
		return string(m[1])
	}
	return ""
}
