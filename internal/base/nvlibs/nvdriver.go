package nvlibs

import (
	"os"
	"strconv"
	"strings"
)

// DriverVersionFile is where the kernel driver describes itself.
const DriverVersionFile = "/proc/driver/nvidia/version"

// KernelRelease returns the release of this host's kernel driver, such as "535.161.08", or "" if it is unknown.
// It can be older than libcuda suggests, because containers often load a newer libcuda from the cuda-compat package.
func KernelRelease() string {
	text, _ := os.ReadFile(DriverVersionFile)
	return ParseRelease(string(text))
}

// ParseRelease returns the release in the text of DriverVersionFile, or "". The text begins like "NVRM version: NVIDIA UNIX
// x86_64 Kernel Module 535.161.08 Sat ...". The open-source modules print "Open Kernel Module for x86_64" instead.
func ParseRelease(text string) string {
	for word := range strings.FieldsSeq(text) {
		if strings.Contains(word, ".") && strings.Trim(word, "0123456789.") == "" {
			return word
		}
	}
	return ""
}

// ReleaseBefore reports whether a release is known and belongs to an earlier branch, such as 580 for R580.
func ReleaseBefore(release string, branch int) bool {
	major, _, _ := strings.Cut(release, ".")
	n, err := strconv.Atoi(major)
	return err == nil && n < branch
}
