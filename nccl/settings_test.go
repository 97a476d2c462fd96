package nccl_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/nccl"
)

func TestEnvironmentDefaults(t *testing.T) {
	nccl.SetKernelRelease(t, "580.65.06")
	want := []string{
		"NCCL_DEBUG=INFO",
		"NCCL_DEBUG_SUBSYS=INIT,BOOTSTRAP,ENV,NET,GRAPH,SHM,P2P",
		"NCCL_DEBUG_FILE=10%%p/nccl.rank-0007.%h.%p.log",
		"NCCL_LAUNCH_ORDER_IMPLICIT=1", "NCCL_RUNTIME_CONNECT=0", "NCCL_SET_STACK_SIZE=1",
		"NCCL_NET_PLUGIN_REF_COUNT=1", "CUDA_DEVICE_MAX_CONNECTIONS=32",
	}
	if got, _ := (nccl.Settings{Require: "any"}).RankEnvironment("10%p", 7, nil); !slices.Equal(got, want) {
		t.Errorf("require any: %q", got)
	}
	if got, _ := (nccl.Settings{}).RankEnvironment("", 7, nil); !slices.Equal(got, want[3:]) {
		t.Errorf("without a log directory: %q", got)
	}
	if got, _ := (nccl.Settings{Require: "efa"}).RankEnvironment("10%p", 7, nil); !slices.Equal(got, append(want, "NCCL_NET=Libfabric", "FI_PROVIDER=efa")) {
		t.Errorf("require efa: %q", got)
	}
}

func TestRankEnvironmentOverridesOnlyConflicts(t *testing.T) {
	for _, c := range []struct{ name, inherited, withEFA string }{
		{"NCCL_DEBUG", "INFO", "INFO"},
		{"NCCL_DEBUG", "trace", "trace"},
		{"NCCL_DEBUG", "WARN", "INFO"},
		{"NCCL_DEBUG_SUBSYS", "ALL", "ALL"},
		{"NCCL_DEBUG_SUBSYS", "^COLL", "^COLL"},
		{"NCCL_DEBUG_SUBSYS", "COLL", "COLL,INIT"},
		{"NCCL_DEBUG_SUBSYS", "^COLL,init", "INIT,BOOTSTRAP,ENV,NET,GRAPH,SHM,P2P"},
		{"NCCL_DEBUG_FILE", "/dev/stderr", "logs/nccl.rank-0000.%h.%p.log"},
		{"NCCL_NET", "Socket", "Libfabric"},
		{"NCCL_NET", "AWS Libfabric", "AWS Libfabric"},
		{"NCCL_NET_PLUGIN", "none", "ofi"},
		{"NCCL_NET_PLUGIN", "/opt/plugin.so", "/opt/plugin.so"},
		{"FI_PROVIDER", "efa", "efa"},
		{"FI_PROVIDER", "tcp", "efa"},
		{"NCCL_RUNTIME_CONNECT", "1", "0"},
		{"NCCL_LAUNCH_ORDER_IMPLICIT", "0", "0"},
		{"CUDA_DEVICE_MAX_CONNECTIONS", "8", "8"},
	} {
		for require, want := range map[string]string{"any": c.inherited, "efa": c.withEFA} {
			variables, warnings := nccl.Settings{Require: require}.RankEnvironment("logs", 0, []string{c.name + "=" + c.inherited})
			got := c.inherited
			for _, v := range variables {
				if value, ok := strings.CutPrefix(v, c.name+"="); ok {
					got = value
				}
			}
			if got != want || (len(warnings) > 0) != (want != c.inherited) {
				t.Errorf("require %s, %s=%s: got %q with warnings %q, want %q", require, c.name, c.inherited, got, warnings, want)
			}
		}
	}
}

func TestOldKernelDriverDisablesCuMemHostBuffers(t *testing.T) {
	for _, c := range []struct {
		release   string
		inherited []string
		disabled  bool
	}{
		{"535.161.08", nil, true},
		{"575.57.08", nil, true},
		{"580.65.06", nil, false},
		{"", nil, false},
		{"535.161.08", []string{"NCCL_CUMEM_HOST_ENABLE=1"}, false},
	} {
		nccl.SetKernelRelease(t, c.release)
		variables, _ := nccl.Settings{Require: "efa"}.RankEnvironment("", 0, c.inherited)
		if slices.Contains(variables, "NCCL_CUMEM_HOST_ENABLE=0") != c.disabled {
			t.Errorf("driver %q, inheriting %q: got %q", c.release, c.inherited, variables)
		}
	}
}

func TestPeerAccessErrorNamesCuMemVariable(t *testing.T) {
	for detail, want := range map[string]bool{
		"Cuda failure 217 'peer access is not supported between these two devices'": true,
		"Cuda failure 2 'out of memory'":                                            false,
	} {
		err := &nccl.Error{Call: "ncclCommInitRankConfig", Code: 1, Detail: detail}
		if strings.Contains(err.Error(), "NCCL_CUMEM_HOST_ENABLE=0") != want {
			t.Error(err)
		}
	}
}

func TestSingleNodeIgnoresEFARequirement(t *testing.T) {
	efa := nccl.Settings{Require: "efa"}
	if got := efa.On(2); got != efa {
		t.Errorf("on two nodes it is %+v", got)
	}
	if got := efa.On(1); got != (nccl.Settings{Require: "any"}) {
		t.Errorf("on one node it is %+v", got)
	}
}
