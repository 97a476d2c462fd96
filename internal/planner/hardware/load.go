package hardware

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/textfile"
)

const maxFileBytes = 1 << 20

// IsFile reports whether Load would read ref as a file.
func IsFile(ref string) bool { return ref != "" && !slices.Contains(Names(), ref) && !IsCard(ref) }

// IsCard reports whether ref stands for a GPU model. A file of that name takes precedence.
func IsCard(ref string) bool {
	if _, listed := cardProfile(ref); !listed {
		return false
	}
	info, err := os.Stat(ref)
	return err != nil || info.IsDir()
}

// Load returns the profile that ref stands for: a built-in name or a JSON file.
func Load(ref string) (Profile, error) {
	if p, ok := builtin(ref); ok && !IsFile(ref) {
		return p, nil
	}
	f, err := os.Open(ref)
	if errors.Is(err, fs.ErrNotExist) {
		return Profile{}, fmt.Errorf("%q is neither a file nor a built-in profile (%s)", ref, listBuiltin())
	} else if err != nil {
		return Profile{}, err
	}
	defer f.Close()
	data, err := io.ReadAll(io.LimitReader(f, maxFileBytes))
	if err != nil {
		return Profile{}, err
	}
	p, err := parse(data, filepath.Base(ref))
	if err != nil {
		return p, fmt.Errorf("%s: %w", ref, err)
	}
	return p, nil
}

func parse(data []byte, defaultName string) (p Profile, err error) {
	data = textfile.Decode(data)
	var values map[string]json.RawMessage
	if err := json.Unmarshal(data, &values); err != nil {
		if syntax, ok := errors.AsType[*json.SyntaxError](err); ok {
			return p, fmt.Errorf("line %d: %w; a profile is a JSON object in UTF-8", 1+bytes.Count(data[:syntax.Offset], []byte("\n")), err)
		}
		return p, errors.New("a profile must be a JSON object")
	}
	var base string
	if raw, ok := values["base"]; ok {
		err := json.Unmarshal(raw, &base)
		if p, ok = builtin(base); err != nil || !ok {
			return p, fmt.Errorf("base %s is not a built-in profile (%s)", raw, listBuiltin())
		}
		p.Name, p.base = "", base
	}
	fields := map[string]any{
		"base": &base, "name": &p.Name, "device": &p.Device, "gpu": &p.GPU,
		"gpu_major": &p.GPUMajor, "gpus_per_node": &p.GPUs, "memory": &p.Memory, "host_memory": &p.HostMemory,
		"gpu_sms": &p.SMs, "gpu_link": &p.Link, "efa": &p.EFA, "standalone": &p.Standalone,
	}
	for _, r := range p.AllRates() {
		fields[r.Key] = r.Rate
	}
	for _, key := range slices.Sorted(maps.Keys(values)) {
		if fields[key] == nil {
			return p, fmt.Errorf("unknown key %q; the keys are %s", key, strings.Join(slices.Sorted(maps.Keys(fields)), ", "))
		}
		if want, ok := decodeField(values[key], fields[key]); !ok {
			return p, fmt.Errorf("%s must be %s", key, want)
		}
		if rate, ok := fields[key].(*Rate); ok && rate.Value == 0 && (rate == &p.Attention || rate == &p.GroupedGEMM) {
			return p, fmt.Errorf("%s is 0; give it in FLOP/s, or leave it out", key)
		}
	}
	p.Name = cmp.Or(p.Name, defaultName)
	if base == "" && p.Device == CUDA {
		p.completeFromGPU()
	}
	return p, p.validate()
}

// completeFromGPU assumes the optional values that a file leaves out, from its GPU and its rate within a node.
func (p *Profile) completeFromGPU() {
	card := ForGPUs(GPUs{Name: p.GPU, Major: p.GPUMajor, SMs: p.SMs, Memory: p.Memory})
	p.GPUMajor = cmp.Or(p.GPUMajor, card.GPUMajor)
	p.SMs = card.SMs
	p.Attention = cmp.Or(p.Attention, card.Attention)
	p.GroupedGEMM = cmp.Or(p.GroupedGEMM, card.GroupedGEMM)
	if p.IntraNode.Value >= slowestNVLink*1e9 {
		p.Link = cmp.Or(p.Link, NVLink)
	}
	p.Link = cmp.Or(p.Link, PCIe)
}

// decodeField decodes raw into field, and describes the form that the field accepts.
func decodeField(raw []byte, field any) (want string, ok bool) {
	switch f := field.(type) {
	case *string, *Interconnect:
		want = "a string"
	case *bool:
		want = "true or false"
	case *Rate:
		*f, want = Rate{Value: math.NaN()}, `a number, or an object such as {"value": 4.2e9, "measured": true}`
		if raw[0] != '{' {
			field = &f.Value
		}
	default:
		want = "an integer, without an exponent or unit"
	}
	d := json.NewDecoder(bytes.NewReader(raw))
	d.DisallowUnknownFields()
	ok = d.Decode(field) == nil && string(raw) != "null"
	if rate, isRate := field.(*Rate); isRate && math.IsNaN(rate.Value) { // an object without "value"
		return want, false
	}
	return want, ok
}
