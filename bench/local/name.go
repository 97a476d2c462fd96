package local

import (
	"os"
	"strconv"
	"strings"
	"unicode"

	"github.com/gofsdp/gofsdp/internal/backend"
	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
	"github.com/gofsdp/gofsdp/internal/record"
)

// name returns the name of this machine's directory in bench/results.
func (m *Machine) name() (string, error) {
	info, err := m.info()
	cpuinfo, _ := os.ReadFile("/proc/cpuinfo") // absent on macOS, whose CPU names are exact
	return machineName(record.ThisHost(), string(cpuinfo), info.ISA, m.GPUs), err
}

var cpuGeneration = lazyregexp.New(`(?m)^(?:cpu family|model|CPU implementer|CPU part)\s*:(.*)`)

// machineName names a type of machine, such as amd-epyc-25-1-avx2-2-cpus or nvidia-l4-8-gpus.
// Hypervisors give several CPU generations one name, so it includes the family and model
// numbers and the kernels' instruction set.
func machineName(h record.Host, cpuinfo, isa string, g *backend.GPUs) string {
	name, known := h.CPU.Get()
	if !known {
		name = h.Platform
	}
	for _, field := range cpuGeneration.FindAllStringSubmatch(cpuinfo, 2) {
		name += " " + field[1]
	}
	name += " " + isa
	count, of := h.CPUs, "cpus"
	if g != nil {
		name = g.Report.Devices[0].Name
		count = len(g.Report.Devices)
		of = "gpus"
	}
	words := strings.FieldsFunc(strings.ToLower(name), func(c rune) bool { return !unicode.IsLetter(c) && !unicode.IsDigit(c) })
	return strings.Join(append(words, strconv.Itoa(count), of), "-")
}
