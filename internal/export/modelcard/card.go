// Package modelcard writes the README.md of an export, with the Hugging Face Hub's metadata,
// and carries the base model's license along. It must not know the network.
//
// A card is published, so it is built only from numbers, fixed text, and names that match a
// strict pattern. Paths, templates, prompts and notes are never copied into it, apart from trained.Prompts on request.
package modelcard

import (
	"bytes"
	"cmp"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/gofsdp/gofsdp/internal/export/serving"
	"github.com/gofsdp/gofsdp/internal/storage/hfcache"
)

// ownTag marks the cards that this package wrote.
const ownTag = "gofsdp"

// Kind is what a directory holds.
type Kind int

// The kinds of directories.
const (
	Full       Kind = iota // a model that was trained without adapters
	Merged                 // a base plus an adapter
	Adapter                // in PEFT's format
	checkpoint             // its card only carries the base's metadata to a later export
)

var descriptions = [...]string{
	Full:       "A causal language model",
	Merged:     "A causal language model with a merged LoRA adapter",
	Adapter:    "A LoRA adapter in PEFT's format",
	checkpoint: "A training checkpoint",
}

// metadata is a card's YAML front matter.
type metadata struct {
	BaseModel   string   `yaml:"base_model,omitempty"`
	Relation    string   `yaml:"base_model_relation,omitempty"`
	License     any      `yaml:"license,omitempty"` // one identifier or a list
	LicenseName string   `yaml:"license_name,omitempty"`
	LicenseLink string   `yaml:"license_link,omitempty"`
	Datasets    []string `yaml:"datasets,omitempty"`
	Library     string   `yaml:"library_name"`
	Pipeline    string   `yaml:"pipeline_tag"`
	Tags        []string `yaml:"tags"`
}

// render returns the card and the base's license files, by name.
func (c card) render() map[string][]byte {
	m := metadata{
		BaseModel: cmp.Or(c.id, c.ancestor), LicenseName: c.licenseName, LicenseLink: c.licenseLink,
		Datasets: c.training.datasets, Library: "transformers", Pipeline: "text-generation", Tags: []string{ownTag},
	}
	if c.ImageTokens > 0 {
		m.Pipeline = "image-text-to-text"
	}
	if len(c.licenses) == 1 {
		m.License = c.licenses[0]
	} else if len(c.licenses) > 1 {
		m.License = c.licenses
	}
	relation := "finetune" // the Hub's "merge" is of several models
	if c.kind == Adapter {
		m.Library, relation = "peft", "adapter"
	}
	if c.id != "" {
		m.Relation = relation
	} else if c.ancestor != "" { // an adapter does not apply to it
		m.Relation = "finetune"
	}
	if c.training.objective != "" {
		m.Tags = append(m.Tags, c.training.objective)
	}
	if c.kind == Adapter || c.kind == Merged {
		m.Tags = append(m.Tags, "lora")
	}
	var readme bytes.Buffer
	front, _ := yaml.Marshal(m) // strings always encode
	fmt.Fprintf(&readme, "---\n%s---\n\n# %s\n\n%s, trained with gofsdp from %s.%s%s\n%s", front, c.title(), descriptions[c.kind], c.origin(),
		c.parts()+c.serving(), c.terms(), c.example()+c.training.sections)
	files := map[string][]byte{hfcache.CardFile: readme.Bytes()}
	maps.Copy(files, c.files)
	return files
}

func (b Base) title() string {
	switch id := cmp.Or(b.id, b.ancestor); {
	case !b.pretrained:
		return "Model trained from scratch"
	case id != "":
		return "Fine-tuned " + code(path.Base(id))
	}
	return "Fine-tuned model"
}

func (b Base) origin() string {
	switch {
	case !b.pretrained:
		return "random weights"
	case b.id != "":
		return hubLink("", b.id, b.commit)
	case b.ancestor != "":
		return "a local model that is derived from " + hubLink("", b.ancestor, "")
	}
	return "a local model"
}

// parts returns a paragraph on the parts of a multimodal base, or "".
func (c card) parts() string {
	switch notice := c.layout.Notice(); {
	case c.kind == Adapter && c.layout.TrainedVision:
		return "\n\nIt also adapts the vision encoder. In PEFT, load the base with `AutoModelForImageTextToText`. "
	case c.kind == Adapter && c.layout.Multimodal:
		return "\n\nIt adapts only the text decoder. Load the base with `AutoModelForImageTextToText`: on `AutoModelForCausalLM`, PEFT ignores this adapter."
	case c.kind != Adapter && notice != "":
		return "\n\nNote: " + notice + "."
	}
	return ""
}

// serving returns paragraphs on what servers need, or "".
func (c card) serving() (s string) {
	if v := c.Videos; v.FrameTokens > 0 {
		s = fmt.Sprintf("\n\nIt was trained on videos, with %v frames per second, at most %d frames of a file and at most %d tokens per pair of frames. "+
			"Frames were chosen as by qwen-vl-utils; given a file, transformers and vLLM choose others. %s Images are limited to %d tokens.",
			v.FPS, v.MaxFrames, v.FrameTokens, serving.VideoVersionNote, c.ImageTokens)
		s += " For those frames, start vLLM with " + code(strings.Join(serving.VLLMVideoFlags(v), " ")) + ". " + serving.VideoTrustNote
	} else if c.ImageTokens > 0 {
		size, flags := fmt.Sprint("at most ", c.ImageTokens), fmt.Sprint("--image-max-tokens ", c.ImageTokens)
		if n := min(c.ImageMinTokens, c.ImageTokens); n > 0 {
			size, flags = fmt.Sprint(n, " to ", c.ImageTokens), fmt.Sprint("--image-min-tokens ", n, " ", flags)
		}
		s = fmt.Sprintf("\n\nIt was trained on images of %s tokens each, and the processor files here have that limit. "+
			"llama.cpp needs the encoder in a second file (`--mmproj`), and `%s`.", size, flags)
		if c.kind == Adapter && !c.layout.TrainedVision && !c.quantizedBase && c.adapter.VLLMObstacle() == "" {
			s += " vLLM uses the base's limit: pass `--mm-processor-kwargs` with the `size` in these files."
		}
	}
	if c.needsRounding && (c.kind == Full || c.kind == Merged) {
		s += roundingParagraph
	}
	if c.kind == Adapter && c.resizedVocab > 0 {
		s += fmt.Sprintf("\n\nIt adds tokens. Before PEFT loads it, call `resize_token_embeddings(%d)` on the base.", c.resizedVocab)
	}
	if c.kind == Adapter {
		s += c.adapterServing()
	}
	return s
}

// terms returns a paragraph on the license.
func (b Base) terms() string {
	var names, links []string
	for _, id := range b.licenses {
		if id == "other" {
			id = cmp.Or(b.licenseName, id)
		}
		names = append(names, code(id))
	}
	for _, name := range slices.Sorted(maps.Keys(b.files)) {
		links = append(links, fmt.Sprintf("[%s](%s)", code(name), name))
	}
	license, files := strings.Join(names, ", "), strings.Join(links, ", ")
	switch {
	case !b.pretrained:
		return ""
	case license != "" && files != "":
		return "\n\nLicense of the base model: " + license + ". See " + files + "."
	case license != "" || files != "":
		return "\n\nLicense of the base model: " + license + files + "."
	}
	return "\n\nThe license of the base model was not found. Add it before you publish these files."
}

// hubLink links to a repository. section is "" for a model, and commit may be empty.
func hubLink(section, id, commit string) string {
	link := fmt.Sprintf("[%s](%s%s%s)", code(id), hubURL, section, id)
	if commit != "" {
		link += fmt.Sprintf(" (commit `%.12s`)", commit)
	}
	return link
}

func code(name string) string { return "`" + name + "`" }
