package peft

import (
	"crypto/sha256"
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

	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/checkpoint/layout"
	"github.com/gofsdp/gofsdp/internal/safetensors"
	"github.com/gofsdp/gofsdp/internal/safetensors/floats"
	"github.com/gofsdp/gofsdp/internal/storage/hfcache"
	"github.com/gofsdp/gofsdp/model"
)

// tensorPrefix precedes the name of every tensor in PEFT's file.
const tensorPrefix = "base_model.model."

// storedName returns the name of a tensor in PEFT's file. nested is set for a multimodal base.
func storedName(tensor string, nested bool) string {
	return tensorPrefix + layout.Rename(tensor, nested)
}

// Tensors are the values of an adapter, by the names of model.AdapterSpec.Tensors.
type Tensors map[string][]float32

// Folder is a directory with an adapter's configuration: an adapter, or a checkpoint of one.
type Folder struct {
	Dir  string
	Base Base

	config        *peftConfig
	chosen        bool   // by SetBase
	quantizedBase string // the recorded name, if Base is its 16-bit model
}

// Find returns the directory of the adapter that a model name denotes, or "" if it denotes none.
func Find(name string) (dir string) {
	if _, builtin := model.Builtin(name); builtin {
		return ""
	}
	dir = name
	if hfcache.IsHubName(name) {
		repo, err := hfcache.Locate(name)
		if err != nil {
			return ""
		}
		commit, err := repo.Commit()
		if err != nil {
			return ""
		}
		dir = repo.Snapshot(commit)
	}
	if name == "" || !hfcache.IsAdapter(hfcache.In(dir)) {
		return ""
	}
	return dir
}

// OpenFolder reads the configuration in dir.
func OpenFolder(dir string) (*Folder, error) {
	path := filepath.Join(dir, hfcache.AdapterConfigFile)
	content, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	c, err := parseConfig(content, path)
	if err != nil {
		return nil, err
	}
	f := &Folder{Dir: dir, config: c}
	path = filepath.Join(dir, hfcache.AdapterBaseFile)
	if content, err = os.ReadFile(path); err == nil {
		err = json.Unmarshal(content, &f.Base)
	}
	if err == nil && f.Base.Quantization != "" && f.Base.Quantization != NF4 {
		err = fmt.Errorf("quantization: %q is not supported", f.Base.Quantization)
	}
	if err == nil && (f.Base.Vocab < 0 || f.Base.Vocab > maxResizedVocab) {
		err = fmt.Errorf("resized_vocab_size: %d is not between 0 and %d", f.Base.Vocab, maxResizedVocab)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("%s: %w; restore or remove the file", path, err)
	}
	if f.Base.Name != c.base { // the user has chosen another base
		f.Base.Digest, f.Base.VisionDigest, f.Base.Seed = "", "", nil
		f.Base.RopeTheta = 0
	}
	f.Base.Name, f.Base.Revision = c.base, c.revision
	f.useUnquantizedBase()
	f.useEnclosingBase()
	return f, nil
}

// Rank returns r, which patterns may override.
func (f *Folder) Rank() int { return f.config.rank }

// Alpha returns lora_alpha as it is written.
func (f *Folder) Alpha() float64 { return f.config.alpha }

// PlainAlpha returns the lora_alpha that gives the adapter's scale without use_rslora.
func (f *Folder) PlainAlpha() float64 {
	if f.config.rsLoRA {
		return f.config.alpha * math.Sqrt(float64(f.config.rank))
	}
	return f.config.alpha
}

// Dropout returns lora_dropout, which applies only in training.
func (f *Folder) Dropout() float64 { return f.config.dropout }

// Spec returns the adapters that the configuration alone describes for a model.
func (f *Folder) Spec(cfg model.Config) (*model.AdapterSpec, error) {
	return f.spec(cfg, contents{has: func(string) bool { return true }})
}

func (f *Folder) spec(cfg model.Config, file contents) (*model.AdapterSpec, error) {
	spec, errs := f.config.spec(cfg, file)
	for i, err := range errs {
		errs[i] = fmt.Errorf("%s: %w", filepath.Join(f.Dir, hfcache.AdapterConfigFile), err)
	}
	if len(errs) > 0 {
		return nil, errors.Join(errs...)
	}
	return spec, nil
}

// Adapter is an adapter whose tensors match its configuration and its base's architecture.
type Adapter struct {
	*Folder
	Spec *model.AdapterSpec
	// Config is the adapted model. Its vocabulary and its tying may differ from the base's.
	Config model.Config

	base    model.Config
	changes baseChanges
	nested  bool                    // its tensors are named for a multimodal base
	pairs   map[string][]expertPair // by the module of Spec that stacks them

	towerNames map[string]string // the stored names of the vision encoder's tensors, which differ between releases of transformers
}

// Model returns the model that a makes of its base: the base's files with the adapter's vocabulary and tying.
// Training, inference and planning all take their shapes from it. A nil adapter leaves the base as it is.
func (a *Adapter) Model(base model.Source) model.Source {
	if a != nil {
		base.Config = a.Config
	}
	return base
}

// Open checks the folder's tensors against the architecture of base.
func (f *Folder) Open(base model.Source) (*Adapter, error) {
	cfg := base.Config
	if trained := f.Base.RopeTheta; trained != 0 && trained != cfg.RopeTheta {
		return nil, fmt.Errorf("the base %s has a rope_theta of %.0f, but the adapter %s was trained with %.0f; restore it, or remove rope_theta from the adapter's %s",
			base.Dir, cfg.RopeTheta, f.Dir, trained, hfcache.AdapterBaseFile)
	}
	file, err := f.openWeights()
	if err != nil {
		return nil, err
	}
	defer file.Close()
	nested := slices.ContainsFunc(file.Names(), func(name string) bool {
		return strings.HasPrefix(name, tensorPrefix+layout.MultimodalPrefix)
	})
	a := &Adapter{Folder: f, Config: cfg, base: cfg, nested: nested, pairs: map[string][]expertPair{}}
	a.Config.Vocab = max(cfg.Vocab, f.Base.Vocab)
	tower, err := a.readTower(file, base)
	if err != nil {
		return nil, err
	}
	a.readSavedTower(base)
	if err := a.checkOutsideDecoder(file, tower); err != nil {
		return nil, err
	}
	if err := a.readBaseChanges(file); err != nil {
		return nil, fmt.Errorf("%s: %w", filepath.Join(f.Dir, hfcache.AdapterConfigFile), err)
	}
	names := contents{nested: nested, tower: tower, has: func(name string) bool {
		_, ok := file.Tensor(storedName(name, nested))
		return ok
	}}
	names.perExpert = slices.ContainsFunc(file.Names(), func(name string) bool {
		return layout.IsSeparateExpert(name) && !layout.IsCopied(name)
	})
	if a.Spec, err = f.spec(a.Config, names); err != nil {
		return nil, err
	}
	for _, m := range a.Spec.Modules {
		a.pairs[m.Name] = f.config.expertPairs(m, names)
	}
	if err := a.checkTensors(file); err != nil {
		return nil, err
	}
	return a, nil
}

func (f *Folder) openWeights() (*safetensors.File, error) {
	path := filepath.Join(f.Dir, hfcache.AdapterWeightsFile)
	file, err := safetensors.Open(path)
	switch {
	case !errors.Is(err, fs.ErrNotExist):
		return file, err
	case hfcache.Exists(filepath.Join(f.Dir, "adapter_model.bin")):
		return nil, fmt.Errorf("%s: only safetensors weights are supported; save the adapter again with PEFT's save_pretrained", filepath.Join(f.Dir, "adapter_model.bin"))
	}
	return nil, fmt.Errorf("%s is missing; download or copy it", path)
}

// Warning says why the adapter, or a part of it, leaves its base unchanged. It is "" otherwise.
func (f *Folder) Warning() string {
	if c := f.config; c.alpha == 0 || slices.ContainsFunc(c.alphaPattern, func(p pattern) bool { return p.value == 0 }) {
		return filepath.Join(f.Dir, hfcache.AdapterConfigFile) + ": a 0 in lora_alpha or alpha_pattern turns the adapter off where it applies; set the value that it was trained with"
	}
	file, err := f.openWeights()
	if err != nil {
		return "" // Open reports it
	}
	defer file.Close()
	zeros := false
	for _, name := range file.Names() {
		if strings.HasSuffix(name, ".lora_A.weight") {
			continue
		}
		t, _ := file.Tensor(name)
		if zeros = len(t.Data) > 0 && isZero(t); !zeros {
			break
		}
	}
	if !zeros {
		return ""
	}
	return filepath.Join(f.Dir, hfcache.AdapterWeightsFile) + ": every lora_B is zero, as before training, so the model equals its base; if it was trained, save it again"
}

func isZero(t safetensors.Tensor) bool {
	return !slices.ContainsFunc(t.Data, func(v byte) bool { return v != 0 })
}

// maxErrors bounds the report: another model's adapter gives hundreds of errors.
const maxErrors = 8

// checkTensors rejects unexpected, missing and misshapen tensors. PEFT only warns of the
// first two, and then computes something close to the base's output.
func (a *Adapter) checkTensors(file *safetensors.File) error {
	if err := a.checkExpertLayout(file); err != nil {
		return err
	}
	var problems []string
	expected := a.expected()
	for _, name := range file.Names() {
		if expected[name] == nil && !slices.Contains(a.changes.unused, name) &&
			!layout.IsCopied(name) && !(a.Config.Tied && a.isTiedCopy(file, name)) {
			problems = append(problems, fmt.Sprintf("tensor %s belongs to no adapter that %s describes", name, hfcache.AdapterConfigFile))
		}
	}
	for _, name := range slices.Sorted(maps.Keys(expected)) {
		shape := expected[name]
		switch t, ok := file.Tensor(name); {
		case !ok:
			problems = append(problems, fmt.Sprintf("tensor %s is missing", name))
		case !slices.EqualFunc(t.Shape, shape, func(got int64, want int) bool { return got == int64(want) }):
			problems = append(problems, fmt.Sprintf("tensor %s has the shape %v, expected %v", name, t.Shape, shape))
		case !floats.Readable(t.DType):
			problems = append(problems, fmt.Sprintf("tensor %s has the type %s, expected F32, BF16 or F16", name, t.DType))
		}
	}
	if more := len(problems) - maxErrors; more > 0 {
		problems = append(problems[:maxErrors], fmt.Sprintf("and %d more", more))
	}
	if len(problems) == 0 {
		return nil
	}
	return fmt.Errorf("%s does not match its configuration and the base %s; check base_model_name_or_path, or save the adapter again with PEFT:\n%s",
		filepath.Join(a.Dir, hfcache.AdapterWeightsFile), a.Base.Name, strings.Join(problems, "\n"))
}

// isTiedCopy reports whether a tensor repeats the embedding's rows for a tied head, as
// some releases of PEFT save them.
func (a *Adapter) isTiedCopy(file *safetensors.File, name string) bool {
	head, _ := file.Tensor(name)
	embed, ok := file.Tensor(storedName(model.EmbedRowsName, a.nested))
	return name == tensorPrefix+model.HeadRowsName && ok && slices.Equal(head.Data, embed.Data)
}

// Digest identifies the adapter's modules and tensors.
func (a *Adapter) Digest() (string, error) {
	file, err := os.Open(filepath.Join(a.Dir, hfcache.AdapterWeightsFile))
	if err != nil {
		return "", err
	}
	defer file.Close()
	h := sha256.New()
	var modules []string
	for _, m := range a.Spec.Modules { // checkpoints store the digest, so this text must not change
		modules = append(modules, fmt.Sprintf("{%s %d %d %d %v}", m.Name, m.In, m.Out, m.Rank, m.Scale))
	}
	fmt.Fprintf(h, "{%v %v %v %v}\n", modules, a.Spec.EmbedRows, a.Spec.HeadRows, a.Base.IsNF4())
	_, err = io.Copy(h, file)
	return fmt.Sprintf("%x", h.Sum(nil)), err
}

// Load reads the adapter's low-rank matrices and token rows, and rejects NaN and infinity.
func (a *Adapter) Load() (Tensors, error) {
	file, err := a.openWeights()
	if err != nil {
		return nil, err
	}
	defer file.Close()
	values := Tensors{}
	for _, want := range a.tensors() {
		t, ok := file.Tensor(want.stored)
		if !ok || !floats.Readable(t.DType) || int64(len(t.Data)) != int64(want.Len())*t.DType.Size() {
			return nil, a.changedError()
		}
		values[want.Name] = make([]float32, want.Len())
		floats.Decode(values[want.Name], t.Data, t.DType)
		values[want.Name] = want.fromFile(values[want.Name])
		if slices.ContainsFunc(values[want.Name], func(v float32) bool { return !(math.Abs(float64(v)) <= math.MaxFloat32) }) {
			return nil, exit.User(fmt.Errorf("%s: tensor %s has values that are not finite; use an adapter from before its training diverged", filepath.Join(a.Dir, hfcache.AdapterWeightsFile), t.Name))
		}
	}
	for _, m := range a.Spec.Modules {
		if pairs := a.pairs[m.Name]; pairs != nil {
			stackExperts(values, m, pairs)
		}
	}
	return values, nil
}
