package gpucheck

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/backend"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/planner/hardware"
	"github.com/gofsdp/gofsdp/internal/record"
)

const profileFile = "hardware.json"

// WriteProfile writes the profile of the checked GPUs into dir. Without the part rates it writes none, and leaves an earlier one.
func WriteProfile(result *Result, gpus *backend.GPUs, dir string, say func(format string, args ...any)) error {
	measured, path := profileFigures(result), filepath.Join(dir, profileFile)
	if measured == nil || gpus.Matching() == 0 {
		say("no hardware profile was written, because the part rates has not passed")
		if _, err := os.Stat(path); err == nil {
			say("%s is from an earlier check", path)
		}
		return nil
	}
	p := newProfile(gpus, measured, result.Simulated)
	data, err := p.Marshal()
	if err != nil {
		return fmt.Errorf("the measured rates make no hardware profile: %w; see the part rates in the report", err)
	}
	if err := record.WriteFileAtomic(path, data, 0o644); err != nil {
		return exit.User(fmt.Errorf("--out: %w; choose another directory", err))
	}
	say("wrote %s, %s", path, describeProfile(p, result.Simulated))
	flags := []string{"--ranks", strconv.Itoa(p.GPUs), "--set", "scaling.device=" + gpus.Kind}
	say("to plan and train the config run.yaml with it (gofsdp init writes one):")
	say("  gofsdp plan run.yaml %s", text.ShellJoin(append(flags, "--hardware", path)...))
	say("  gofsdp train run.yaml %s", text.ShellJoin(append(flags, "--set", "scaling.hardware="+path)...))
	return nil
}

// profileFigures returns the measured rates by their keys in a profile, or nil if the GPU's own were not measured.
func profileFigures(result *Result) map[string]float64 {
	passed := map[string]map[string]float64{}
	for _, p := range result.Parts {
		if p.State == OK {
			passed[p.Name] = p.Figures
		}
	}
	all := maps.Clone(passed["rates"])
	if all == nil {
		return nil
	}
	maps.Copy(all, passed["rates-links"])
	if sustained := passed["sustained"]["sustained FLOP/s"]; sustained > 0 { // at the power limit, as in training
		all["bf16_flops"] = sustained
	}
	return all
}

// newProfile returns the assumed profile of the GPUs with the measured rates. The simulator's timings never count as measured.
func newProfile(gpus *backend.GPUs, measured map[string]float64, simulated bool) hardware.Profile {
	n := gpus.Matching()
	p := gpus.For(gpus.Kind).Profile(config.Scaling{Workers: n})
	p.Name, p.Standalone = fmt.Sprintf("%d × %s, from gpu-check", n, p.GPU), true
	p.GPUs, p.Memory, p.HostMemory = n, gpus.Report.Devices[0].Memory, backend.HostMemory()
	for _, d := range gpus.Report.Devices[:n] {
		p.Memory = min(p.Memory, d.Memory)
	}
	for _, rate := range p.AllRates() {
		if value := measured[rate.Key]; value > 0 {
			*rate.Rate = hardware.Rate{Value: value, Measured: !simulated}
		}
	}
	return p
}

// describeProfile says which of the rates that matter on this machine are not measured.
func describeProfile(p hardware.Profile, simulated bool) string {
	if simulated {
		return "a profile with the simulator's timings, which say nothing about real GPUs"
	}
	var assumed []string
	for _, rate := range p.ShownRates() {
		unused := strings.HasPrefix(rate.Key, "inter_node") || p.GPUs == 1 && strings.HasPrefix(rate.Key, "intra_node")
		if !rate.Measured && !unused {
			assumed = append(assumed, rate.Key)
		}
	}
	if assumed != nil {
		return "a profile of this machine, which still assumes " + strings.Join(assumed, ", ")
	}
	return "a profile with this machine's measured rates"
}
