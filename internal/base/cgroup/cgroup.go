// Package cgroup reads the limits of this process's Linux control group and its parents, in cgroup v1 and v2.
// A container sees its limits at the root of the hierarchy, but Slurm and systemd set them further down.
//
// The parameter root is prepended to every path, and is "" for this machine.
package cgroup

import (
	"math"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
)

// v2 stands for the unified hierarchy, which has no controller's name in /proc/self/cgroup.
const v2 = ""

// Memory returns the lowest memory limit in bytes, or 0 if there is none.
func Memory(root string) int64 {
	const unlimited = 1 << 60 // v1 reports no limit as a huge number
	var limits []float64
	for _, dir := range directories(root, v2) {
		limits = append(limits, readNumber(dir, "memory.max", 0))
	}
	for _, dir := range directories(root, "memory") {
		limits = append(limits, readNumber(dir, "memory.limit_in_bytes", 0))
	}
	if limit := lowest(limits); limit < unlimited {
		return int64(limit)
	}
	return 0
}

// CPUs returns the lowest CPU quota in cores, or 0 if there is none. A cpuset needs no reading, because
// runtime.NumCPU follows it.
func CPUs(root string) float64 {
	var limits []float64
	for _, dir := range directories(root, v2) {
		limits = append(limits, readNumber(dir, "cpu.max", 0)/readNumber(dir, "cpu.max", 1))
	}
	for _, dir := range directories(root, "cpu") {
		limits = append(limits, readNumber(dir, "cpu.cfs_quota_us", 0)/readNumber(dir, "cpu.cfs_period_us", 0))
	}
	return lowest(limits)
}

// LimitProcs lowers GOMAXPROCS to the CPU quota, unless the environment sets it. The Go runtime does the
// same, with the same rounding, but ignores parent groups.
func LimitProcs(root string) {
	quota := CPUs(root)
	procs := max(int(math.Ceil(quota)), 2)
	if quota > 0 && procs < runtime.GOMAXPROCS(0) && os.Getenv("GOMAXPROCS") == "" {
		runtime.GOMAXPROCS(procs)
	}
}

// lowest returns the lowest positive limit, or 0.
func lowest(limits []float64) (least float64) {
	for _, limit := range limits {
		if limit > 0 && (least == 0 || limit < least) {
			least = limit
		}
	}
	return least
}

// readNumber returns a field of a file, or NaN if it is missing or is no positive integer, such as "max" or -1.
func readNumber(dir, name string, field int) float64 {
	if fields := strings.Fields(read(filepath.Join(dir, name))); field < len(fields) {
		if n, err := strconv.ParseInt(fields[field], 10, 64); err == nil && n > 0 {
			return float64(n)
		}
	}
	return math.NaN()
}

func read(path string) string {
	text, _ := os.ReadFile(path) // a missing file sets no limit
	return string(text)
}

// directories returns those of the process's group and its visible parents, in a controller's hierarchy.
func directories(root, controller string) []string {
	mountPoint, mountedGroup := findMount(root, controller)
	dirs := []string{root + mountPoint}
	path, err := filepath.Rel("."+mountedGroup, "."+ownGroup(root, controller))
	if err != nil || !filepath.IsLocal(path) {
		return dirs
	}
	for ; path != "."; path = filepath.Dir(path) {
		dirs = append(dirs, filepath.Join(dirs[0], path))
	}
	return dirs
}

// ownGroup parses /proc/self/cgroup, whose lines read "ID:CONTROLLERS:PATH".
func ownGroup(root, controller string) string {
	for line := range strings.SplitSeq(read(root+"/proc/self/cgroup"), "\n") {
		if fields := strings.SplitN(line, ":", 3); len(fields) == 3 && listHas(fields[1], controller) {
			return fields[2]
		}
	}
	return "/"
}

// findMount returns where a hierarchy is mounted, and the group at its top. proc_pid_mountinfo(5) gives the format.
func findMount(root, controller string) (mountPoint, group string) {
	for line := range strings.Lines(read(root + "/proc/self/mountinfo")) {
		before, after, _ := strings.Cut(line, " - ")
		mount, fileSystem := strings.Fields(before), strings.Fields(after)
		if len(mount) < 5 || len(fileSystem) < 3 || !strings.HasPrefix(mount[4], "/sys/fs/cgroup") {
			continue
		}
		if fileSystem[0] == "cgroup2" && controller == v2 || fileSystem[0] == "cgroup" && listHas(fileSystem[2], controller) {
			return mount[4], mount[3]
		}
	}
	return filepath.Join("/sys/fs/cgroup", controller), "/"
}

func listHas(list, item string) bool { return slices.Contains(strings.Split(list, ","), item) }
