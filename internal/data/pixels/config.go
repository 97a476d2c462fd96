package pixels

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"path/filepath"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/textfile"
	"github.com/gofsdp/gofsdp/internal/storage/hfcache"
)

// Newer versions of transformers save the image processor's settings under nestedKey in nestedFile.
// Those take precedence over hfcache.PreprocessorFile.
const nestedFile, nestedKey = "processor_config.json", "image_processor"

// object is a JSON object whose members are not parsed.
type object map[string]json.RawMessage

// FileReader is textfile.Read, or a function that returns copies of the files.
type FileReader func(path string) ([]byte, error)

func readObject(read FileReader, path string) (o object, err error) {
	content, err := read(path)
	if err != nil {
		return nil, err
	}
	if err := json.Unmarshal(content, &o); err != nil || o == nil {
		return nil, fmt.Errorf("%s is not a JSON object; copy it again from the original model", path)
	}
	return o, nil
}

// processorConfig has the keys of transformers' Qwen2VLImageProcessor.
type processorConfig struct {
	Type              string `json:"image_processor_type"`
	PatchSize         int    `json:"patch_size"`
	MergeSize         int    `json:"merge_size"`
	TemporalPatchSize int    `json:"temporal_patch_size"`
	Size              struct {
		Min int `json:"shortest_edge"`
		Max int `json:"longest_edge"`
	} `json:"size"`
	MinPixels     int        `json:"min_pixels"` // these two override Size
	MaxPixels     int        `json:"max_pixels"`
	Mean          [3]float64 `json:"image_mean"`
	Std           [3]float64 `json:"image_std"`
	Resize        bool       `json:"do_resize"`
	Rescale       bool       `json:"do_rescale"`
	Normalize     bool       `json:"do_normalize"`
	RescaleFactor float64    `json:"rescale_factor"`
	Resample      int        `json:"resample"`
}

// LoadProcessor reads the image processor of the model in dir. Missing keys have transformers' defaults.
func LoadProcessor(dir string) (Processor, error) { return ReadProcessor(textfile.Read, dir) }

// ReadProcessor is LoadProcessor with the files that read returns.
func ReadProcessor(read FileReader, dir string) (Processor, error) {
	path := filepath.Join(dir, nestedFile)
	outer, err := readObject(read, path)
	content := []byte(outer[nestedKey])
	if content == nil && (err == nil || errors.Is(err, fs.ErrNotExist)) {
		path = filepath.Join(dir, hfcache.PreprocessorFile)
		content, err = read(path)
	}
	if errors.Is(err, fs.ErrNotExist) {
		return Processor{}, fmt.Errorf("%s has no %s, which images need; copy that file from the original model", dir, hfcache.PreprocessorFile)
	} else if err != nil {
		return Processor{}, err
	}
	p, err := parseProcessor(content)
	if err != nil {
		return p, fmt.Errorf("%s: %w; use the file of the original model", path, err)
	}
	return p, nil
}

func parseProcessor(content []byte) (Processor, error) {
	const bicubic, maxSide = 3, 64
	c := processorConfig{
		Type: "Qwen2VLImageProcessor", PatchSize: 14, MergeSize: 2, TemporalPatchSize: 2,
		Mean: [3]float64{0.48145466, 0.4578275, 0.40821073}, Std: [3]float64{0.26862954, 0.26130258, 0.27577711},
		Resize: true, Rescale: true, Normalize: true, RescaleFactor: 1.0 / 255, Resample: bicubic,
	}
	err := json.Unmarshal(content, &c)
	p := Processor{
		PatchSize: c.PatchSize, MergeSize: c.MergeSize, TemporalPatchSize: c.TemporalPatchSize, Mean: c.Mean, Std: c.Std,
		MinPixels: cmp.Or(c.MinPixels, c.Size.Min, 56*56), MaxPixels: cmp.Or(c.MaxPixels, c.Size.Max, 28*28*1280),
	}
	switch {
	case err != nil:
	case !strings.HasPrefix(c.Type, "Qwen2VLImageProcessor") && c.Type != "Qwen2_5_VLImageProcessor": // its name in early saves
		err = fmt.Errorf("image_processor_type %.40q is not supported, only Qwen2VLImageProcessor", c.Type)
	case !c.Resize || !c.Rescale || !c.Normalize || c.Resample != bicubic || math.Abs(255*c.RescaleFactor-1) > 1e-6:
		err = errors.New("only the defaults of do_resize, do_rescale, do_normalize, rescale_factor and resample are supported")
	case min(p.PatchSize, p.MergeSize, p.TemporalPatchSize) < 1 || max(p.PatchSize, p.MergeSize, p.TemporalPatchSize) > maxSide:
		err = fmt.Errorf("patch_size, merge_size and temporal_patch_size must be from 1 to %d", maxSide)
	case p.MinPixels < 1 || p.MaxPixels < 1:
		err = errors.New("the pixel limits must be positive")
	case min(p.Std[0], p.Std[1], p.Std[2]) <= 0:
		err = errors.New("image_std must have three positive numbers")
	}
	return p, err
}

// FilesWithLimits returns the processor's files in dir by name, with the pixel limits of p for images.
// With them, transformers resizes as p does. AutoProcessor also needs the file for video.
func (p Processor) FilesWithLimits(read FileReader, dir string) (map[string][]byte, error) {
	files := map[string][]byte{}
	for _, name := range hfcache.ProcessorFiles {
		file, err := readObject(read, filepath.Join(dir, name))
		if errors.Is(err, fs.ErrNotExist) {
			continue
		} else if err != nil {
			return nil, err
		}
		settings := file
		if name != hfcache.PreprocessorFile {
			if settings = nil; name != nestedFile || json.Unmarshal(file[nestedKey], &settings) != nil || settings == nil {
				files[name] = encodeJSON(file)
				continue
			}
		}
		if settings["min_pixels"] != nil || settings["max_pixels"] != nil { // transformers 4.49 reads only these
			settings["min_pixels"] = encodeJSON(p.MinPixels)
			settings["max_pixels"] = encodeJSON(p.MaxPixels)
		}
		if strings.HasPrefix(string(settings["image_processor_type"]), `"Qwen2_5_VLImageProcessor`) { // transformers has dropped that class
			settings["image_processor_type"] = encodeJSON("Qwen2VLImageProcessor")
		}
		settings["size"] = encodeJSON(map[string]int{"shortest_edge": p.MinPixels, "longest_edge": p.MaxPixels})
		if name == nestedFile {
			file[nestedKey] = encodeJSON(settings)
		}
		files[name] = encodeJSON(file)
	}
	return files, nil
}

func encodeJSON(v any) json.RawMessage {
	content, _ := json.MarshalIndent(v, "", "  ") // cannot fail
	return append(content, '\n')
}
