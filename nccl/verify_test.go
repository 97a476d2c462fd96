package nccl_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/gofsdp/gofsdp/nccl"
)

// Log lines in the formats of NCCL 2.29.7 and aws-ofi-nccl 1.20.0.
const (
	info         = "worker:41:57 [0] NCCL INFO "
	efaProvider  = info + "NET/OFI Selected provider is efa, fabric is efa (found 1 nics)\n"
	tcpProvider  = info + "NET/OFI Selected provider is tcp;ofi_rxm, fabric is 10.0.0.0/24 (found 1 nics)\n"
	useLibfabric = info + "Using network Libfabric\n"
	viaLibfabric = info + "Channel 00/0 : 1[0] -> 0[0] [receive] via NET/Libfabric/0\n"
	viaSHM       = info + "Channel 00 : 0[0] -> 1[1] via SHM/direct/direct\n"
	viaP2P       = info + "Channel 01/0 : 0[0] -> 1[1] via P2P/CUMEM/read\n"
	tcpLog       = info + "Using network Socket\n" + info + "Channel 00/0 : 0[0] -> 1[0] [send] via NET/Socket/0\n"
	localLog     = efaProvider + useLibfabric + viaSHM
	efaLog       = localLog + viaLibfabric
)

func writeLog(t *testing.T, dir string, rank, pid int, text string) {
	t.Helper()
	if err := os.WriteFile(filepath.Join(dir, fmt.Sprintf("nccl.rank-%04d.worker.%d.log", rank, pid)), []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}

func TestReadTransport(t *testing.T) {
	dir := t.TempDir()
	writeLog(t, dir, 30, 40, tcpLog)
	writeLog(t, dir, 3, 41, "[2026-01-02 03:04:05] "+info+"NET/OFI Initializing aws-ofi-nccl 1.20.0\n"+
		info+"Channel 00/02 : 0 1 2 3\n"+
		strings.Repeat("\x00", 100_000)+"\n"+
		efaLog+useLibfabric+viaP2P+
		info+"Channel 01/0 : 0[0] -> 1[0] [send] via NET/Libfabric/2(1)/GDRDMA(PCI)/Shared\n"+
		info+"Using network Libf")
	got, err := nccl.ReadTransport(dir, 3)
	want := nccl.Transport{
		Rank: 3, Log: "nccl.rank-0003.worker.41.log", Plugin: "aws-ofi-nccl 1.20.0", GPUDirect: true,
		Networks: []string{"Libfabric"}, Providers: []string{"efa"},
		Connections: map[string]int{"NET/Libfabric": 2, "SHM": 1, "P2P": 1},
	}
	if diff := cmp.Diff(want, got); err != nil || diff != "" {
		t.Errorf("error %v, diff:\n%s", err, diff)
	}
	writeLog(t, dir, 3, 42, tcpLog)
	if _, err := nccl.ReadTransport(dir, 3); err == nil || !strings.Contains(err.Error(), "several processes") {
		t.Errorf("with a stale log: %v", err)
	}
}

func TestVerifyTransportFromLogs(t *testing.T) {
	oldPlugin := info + "NET/OFI Selected Provider is efa (found 4 nics)\n" + strings.ReplaceAll(useLibfabric+viaLibfabric, "Libfabric", "AWS Libfabric")
	for name, c := range map[string]struct {
		nodes     int
		logs      []string // by rank; "" for no file
		transport string
		problem   string // the expected error under require: efa
	}{
		"EFA":                        {2, []string{efaLog, efaLog}, "efa", ""},
		"old plugin":                 {2, []string{oldPlugin, oldPlugin}, "efa", ""},
		"ranks with local neighbors": {2, []string{efaLog, localLog, localLog, efaLog}, "efa", ""},
		"one node":                   {1, []string{localLog, viaP2P}, "p2p+shm", ""},
		"TCP":                        {2, []string{tcpLog, tcpLog}, "tcp", "rank 0 on node 0 uses tcp instead of EFA"},
		"fallback after selection":   {2, []string{efaProvider + tcpLog, efaProvider + tcpLog}, "tcp", "uses tcp"},
		"one communicator on TCP":    {2, []string{efaLog, efaLog, efaLog, efaLog + tcpLog}, "efa+tcp", "rank 3 on node 1 uses tcp"},
		"libfabric over TCP":         {2, []string{efaLog, tcpProvider + useLibfabric + viaLibfabric}, "efa+libfabric/tcp", "uses libfabric/tcp"},
		"no provider":                {2, []string{viaLibfabric, viaLibfabric}, "libfabric/unknown", "uses libfabric/unknown"},
		"selected but not used":      {2, []string{localLog, localLog}, "unknown", "node 0 show no connection over EFA"},
		"missing log":                {2, []string{efaLog, ""}, "efa", "rank 1 on node 1 wrote no NCCL log"},
		"empty log":                  {2, []string{efaLog, "\n"}, "efa", "names no network"},
		"no ranks":                   {2, nil, "unknown", "0 ranks for 2 nodes"},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			for rank, text := range c.logs {
				if text != "" {
					writeLog(t, dir, rank, 41, text)
				}
			}
			all := readTransports(t, dir, len(c.logs))
			if got, err := (nccl.Settings{Require: "any"}).Verify(all, c.nodes); got != c.transport || err != nil {
				t.Errorf("require any: got %q, %v; want %q", got, err, c.transport)
			}
			_, err := nccl.Settings{Require: "efa"}.Verify(all, c.nodes)
			if errors.Is(err, nccl.ErrRequiredNetwork) != (c.problem != "") || !strings.Contains(fmt.Sprint(err), c.problem) {
				t.Errorf("require efa: got %v, want %q", err, c.problem)
			}
		})
	}
}

func readTransports(t *testing.T, dir string, ranks int) (all []nccl.Transport) {
	t.Helper()
	for rank := range ranks {
		transport, err := nccl.ReadTransport(dir, rank)
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, transport)
	}
	return all
}
