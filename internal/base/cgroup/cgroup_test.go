package cgroup

import (
	"errors"
	"os"
	"path/filepath"
	"runtime"
	"testing"
)

// writeRoot writes files below /sys/fs/cgroup, or at their absolute paths.
func writeRoot(t *testing.T, files map[string]string) string {
	root := t.TempDir()
	for name, text := range files {
		if !filepath.IsAbs(name) {
			name = "/sys/fs/cgroup/" + name
		}
		path := filepath.Join(root, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o777), os.WriteFile(path, []byte(text+"\n"), 0o666)); err != nil {
			t.Fatal(err)
		}
	}
	return root
}

func TestLimitsOfGroupAndParents(t *testing.T) {
	const groups, mounts, v1Unlimited = "/proc/self/cgroup", "/proc/self/mountinfo", "9223372036854771712"
	for name, c := range map[string]struct {
		files  map[string]string
		memory int64
		cpus   float64
	}{
		"no cgroups":    {},
		"container, v2": {map[string]string{groups: "0::/", "memory.max": "4096", "cpu.max": "150000 100000"}, 4096, 1.5},
		"Slurm, v2": {map[string]string{
			groups:                        "0::/slurm/job_7/step",
			"slurm/memory.max":            "8192",
			"slurm/job_7/memory.max":      "4096",
			"slurm/job_7/cpu.max":         "400000 100000",
			"slurm/job_7/step/memory.max": "max",
			"slurm/job_7/step/cpu.max":    "max 100000",
			"slurm/job_8/memory.max":      "1024",
		}, 4096, 4},
		"Slurm, v1": {map[string]string{
			groups: "4:memory:/job_7/step\n3:cpuset:/other\n2:cpu,cpuacct:/job_7/step\n0::/",
			mounts: "37 36 0:33 / /sys/fs/cgroup/cpu,cpuacct rw shared:9 - cgroup cgroup rw,cpu,cpuacct",

			"memory/job_7/memory.limit_in_bytes":       "4096",
			"memory/job_7/step/memory.limit_in_bytes":  v1Unlimited,
			"cpu,cpuacct/job_7/cpu.cfs_quota_us":       "300000",
			"cpu,cpuacct/job_7/cpu.cfs_period_us":      "100000",
			"cpu,cpuacct/job_7/step/cpu.cfs_quota_us":  "-1",
			"cpu,cpuacct/job_7/step/cpu.cfs_period_us": "100000",
		}, 4096, 3},
		"group inside a container, v1": {map[string]string{
			groups: "4:memory:/docker/abc/job",
			mounts: "40 36 0:36 /docker/abc /sys/fs/cgroup/memory ro - cgroup cgroup rw,memory",

			"memory/memory.limit_in_bytes":     "8192",
			"memory/job/memory.limit_in_bytes": "4096",
		}, 4096, 0},
		"group outside the namespace": {map[string]string{groups: "0::/../job", "job/memory.max": "1", "../job/memory.max": "1"}, 0, 0},
		"unlimited, v1":               {map[string]string{"memory/memory.limit_in_bytes": v1Unlimited}, 0, 0},
		"malformed":                   {map[string]string{groups: "0", mounts: "1 - 2", "memory.max": "", "cpu.max": "5 0"}, 0, 0},
	} {
		root := writeRoot(t, c.files)
		if memory, cpus := Memory(root), CPUs(root); memory != c.memory || cpus != c.cpus {
			t.Errorf("%s: %d bytes and %g CPUs, want %d and %g", name, memory, cpus, c.memory, c.cpus)
		}
	}
}

func TestLimitProcsFollowsParentQuota(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(0))
	root := writeRoot(t, map[string]string{"/proc/self/cgroup": "0::/job/step", "job/cpu.max": "250000 100000"})
	for variable, want := range map[string]int{"": 3, "16": 16} {
		t.Setenv("GOMAXPROCS", variable)
		runtime.GOMAXPROCS(16)
		LimitProcs(root)
		if got := runtime.GOMAXPROCS(0); got != want {
			t.Errorf("with GOMAXPROCS=%q: %d, want %d", variable, got, want)
		}
	}
}
