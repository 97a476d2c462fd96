package hubmodel

import (
	"bytes"
	"encoding/json"
	"errors"
	"image"
	"image/png"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"sync"

	"github.com/gofsdp/gofsdp/internal/storage/hfcache"
)

// WithImages makes a template of this package print image and video parts, as Qwen's do.
func WithImages(template string) string {
	const macro = `{% macro content(m) %}{% if m.content is string %}{{ m.content }}{% else %}{% for part in m.content %}` +
		`{{ '<|vision_start|><|image_pad|><|vision_end|>' if part.type == 'image' else ` +
		`'<|vision_start|><|video_pad|><|vision_end|>' if part.type == 'video' else part.text }}{% endfor %}{% endif %}{% endmacro %}`
	return macro + strings.ReplaceAll(template, "m.content", "content(m)")
}

// AddImageSupport gives a written model the tokens, the template and the processor that images need.
// A token is 4 × 4 pixels, and an image has 1 to 64 tokens.
func AddImageSupport(dir string) error {
	content, err := os.ReadFile(filepath.Join(dir, "tokenizer.json"))
	var file map[string]any
	if err := errors.Join(err, json.Unmarshal(content, &file)); err != nil {
		return err
	}
	// The last four get the ids that config.json gives them.
	for i, name := range strings.Fields("a b c d e f image_pad video_pad vision_start vision_end") {
		file["added_tokens"] = append(file["added_tokens"].([]any), map[string]any{
			"id": 262 + i, "content": "<|" + name + "|>", "special": true, "single_word": false, "lstrip": false, "rstrip": false, "normalized": false,
		})
	}
	content, err = json.Marshal(file)
	classes := strings.NewReplacer()
	if m, flat := flatModels[hfcache.ModelType(dir)]; flat {
		classes = strings.NewReplacer("Qwen3VLProcessor", m.class+"Processor", "Qwen3VLVideo", "Qwen2VLVideo")
	}
	for name, content := range map[string]string{
		"tokenizer.json":      string(content),
		"chat_template.jinja": WithImages(template),

		"video_preprocessor_config.json": `{"video_processor_type": "Qwen3VLVideoProcessor", "processor_class": "Qwen3VLProcessor"}`,
		"preprocessor_config.json": `{"image_processor_type": "Qwen2VLImageProcessorFast", "processor_class": "Qwen3VLProcessor", "patch_size": 2, "merge_size": 2,
			"temporal_patch_size": 2, "size": {"shortest_edge": 16, "longest_edge": 1024}, "image_mean": [0.5, 0.5, 0.5], "image_std": [0.5, 0.5, 0.5]}`,
	} {
		err = errors.Join(err, os.WriteFile(filepath.Join(dir, name), []byte(classes.Replace(content)), 0o666))
	}
	return err
}

// PNG returns an image of random gray pixels.
func PNG(width, height int, seed uint64) []byte {
	m, r := image.NewGray(image.Rect(0, 0, width, height)), rand.New(rand.NewPCG(seed, 0))
	for i := range m.Pix {
		m.Pix[i] = byte(r.Uint32())
	}
	var file bytes.Buffer
	_ = pngEncoder.Encode(&file, m) // fails only without pixels
	return file.Bytes()
}

// pngEncoder reuses its compressors, because creating one costs more than encoding a small image.
var pngEncoder = png.Encoder{BufferPool: &pngBuffers{}}

// pngBuffers is a png.EncoderBufferPool.
type pngBuffers struct{ pool sync.Pool }

// Get returns nil if the pool is empty.
func (p *pngBuffers) Get() *png.EncoderBuffer {
	b, _ := p.pool.Get().(*png.EncoderBuffer)
	return b
}

// Put keeps b for a later Get.
func (p *pngBuffers) Put(b *png.EncoderBuffer) { p.pool.Put(b) }
