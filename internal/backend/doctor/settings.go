package doctor

import (
	"path/filepath"
	"slices"
	"strings"
)

// Setting is a variable that affects NCCL, libfabric, the CUDA driver or the library search path.
type Setting struct {
	Name  string `json:"name"`
	Value string `json:"value"`
	From  string `json:"from"`           // "environment", or the path of an nccl.conf file
	Over  string `json:"over,omitempty"` // the nccl.conf file whose value this one overrides
}

const fromEnvironment = "environment"

// isRelevantVariable reports whether a variable affects NCCL, libfabric, the CUDA driver or the library search path.
func isRelevantVariable(name string) bool {
	for _, prefix := range []string{"NCCL_", "FI_", "OFI_NCCL_", "RDMAV_", "CUDA_", "GOFSDP_LIB"} {
		if strings.HasPrefix(name, prefix) {
			return true
		}
	}
	return slices.Contains([]string{"LD_LIBRARY_PATH", "LD_PRELOAD", "NVIDIA_VISIBLE_DEVICES", "NVIDIA_DRIVER_CAPABILITIES"}, name)
}

// settings returns the effective settings, sorted by name. As in NCCL (src/misc/param.cc), the environment overrides
// the user's nccl.conf, which overrides /etc/nccl.conf.
func (s Sources) settings() []Setting {
	var list []Setting
	add := func(name, value, from string) {
		at := slices.IndexFunc(list, func(x Setting) bool { return x.Name == name })
		switch {
		case at < 0:
			list = append(list, Setting{Name: name, Value: value, From: from})
		case from == fromEnvironment:
			list[at].Value = value // the last duplicate wins, as in os/exec
		case list[at].Value != value && list[at].Over == "" && list[at].From != from:
			list[at].Over = from
		}
	}
	for _, v := range s.environ() {
		if name, value, _ := strings.Cut(v, "="); isRelevantVariable(name) {
			add(name, value, fromEnvironment)
		}
	}
	userConf := s.env("NCCL_CONF_FILE")
	if home := s.env("HOME"); userConf == "" && home != "" {
		userConf = filepath.Join(home, ".nccl.conf")
	}
	for _, file := range []string{userConf, "/etc/nccl.conf"} {
		if file == "" {
			continue
		}
		text, _ := s.read(file)
		for line := range strings.Lines(text) {
			if line = strings.TrimSpace(line); strings.HasPrefix(line, "#") {
				continue
			}
			if name, value, ok := strings.Cut(line, "="); ok {
				add(name, value, file)
			}
		}
	}
	slices.SortFunc(list, func(a, b Setting) int { return strings.Compare(a.Name, b.Name) })
	return list
}

// setting returns a variable's effective value, or "" if it is not set.
func (m Machine) setting(name string) string { return valueOf(m.Settings, name) }

func valueOf(list []Setting, name string) string {
	for _, x := range list {
		if x.Name == name {
			return x.Value
		}
	}
	return ""
}
