package nccl

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// Transport is what one rank's NCCL log shows about its connections, over all its communicators.
type Transport struct {
	Rank      int      `json:"rank"`
	Log       string   `json:"log,omitempty"`       // file name; empty if the rank wrote no log
	Simulated bool     `json:"simulated,omitempty"` // the simulator wrote the log
	Networks  []string `json:"networks,omitempty"`  // the networks that NCCL selected: "Libfabric", "Socket", "IB"
	Plugin    string   `json:"plugin,omitempty"`    // "aws-ofi-nccl 1.20.0"
	Providers []string `json:"providers,omitempty"` // the libfabric providers that the plugin selected: "efa", "tcp"
	// Connections counts channel connections by path: "NET/Libfabric", "NET/Socket", "SHM", "P2P".
	Connections map[string]int `json:"connections,omitempty"`
	GPUDirect   bool           `json:"gpudirect,omitempty"` // a network connection uses GPUDirect RDMA
}

// ReadTransport parses the log of a rank that was started with RankEnvironment. The log is complete for this
// purpose once the rank's Connect has returned. A missing log is not an error, since users may redirect it; Verify
// decides whether it was needed. Each attempt of a run needs its own logDir, so that an old log cannot count as
// evidence.
func ReadTransport(logDir string, rank int) (Transport, error) {
	t := Transport{Rank: rank}
	if err := t.read(logDir); err != nil {
		return Transport{Rank: rank}, fmt.Errorf("read the NCCL log of rank %d: %w", rank, err)
	}
	return t, nil
}

func (t *Transport) read(dir string) error {
	files, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	files = slices.DeleteFunc(files, func(f fs.DirEntry) bool { return !strings.HasPrefix(f.Name(), logPrefix(t.Rank)) })
	if len(files) == 0 {
		return nil
	}
	if len(files) > 1 {
		return fmt.Errorf("%s holds logs of several processes: %s and %s", dir, files[0].Name(), files[1].Name())
	}
	t.Log = files[0].Name()
	f, err := os.Open(filepath.Join(dir, t.Log))
	if err != nil {
		return err
	}
	defer f.Close()
	for r := bufio.NewReader(f); ; {
		line, err := r.ReadString('\n')
		if errors.Is(err, io.EOF) {
			return nil // NCCL may still be writing an unterminated last line
		}
		if err != nil {
			return err
		}
		if _, message, ok := strings.Cut(line, " NCCL INFO "); ok {
			t.parseMessage(strings.TrimSpace(message))
		}
	}
}

// Message formats, from NCCL's init.cc and transport/{net,shm,p2p}.cc and aws-ofi-nccl's nccl_ofi_net.cpp.
var (
	networkMessage = regexp.MustCompile(`^Using network (.+)`)
	channelMessage = regexp.MustCompile(`^Channel [\d/]+ : \S+ -> \S+ (?:\[\w+\] )?via (NET/[^/]+|SHM|P2P)`)
	pluginMessage  = regexp.MustCompile(`^NET/OFI Initializing (aws-ofi-nccl .+)`)
	// "Provider" is capitalized before 1.14. Of a layered provider such as "tcp;ofi_rxm", the first part counts.
	providerMessage = regexp.MustCompile(`^NET/OFI Selected [Pp]rovider is ([^\s,;]+)`)
)

func (t *Transport) parseMessage(message string) {
	if m := channelMessage.FindStringSubmatch(message); m != nil {
		if t.Connections == nil {
			t.Connections = map[string]int{}
		}
		t.Connections[m[1]]++
		t.GPUDirect = t.GPUDirect || strings.Contains(message, "/GDRDMA")
	} else if m := networkMessage.FindStringSubmatch(message); m != nil {
		t.Networks = insertUnique(t.Networks, m[1])
	} else if m := providerMessage.FindStringSubmatch(message); m != nil {
		t.Providers = insertUnique(t.Providers, m[1])
	} else if m := pluginMessage.FindStringSubmatch(message); m != nil {
		t.Plugin = m[1]
	} else if strings.HasPrefix(message, "Simulated by gofsdp") {
		t.Simulated = true
	}
}

// insertUnique adds a value to a sorted list that does not have it yet.
func insertUnique(list []string, value string) []string {
	if i, found := slices.BinarySearch(list, value); !found {
		return slices.Insert(list, i, value)
	}
	return list
}
