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
	Checkpoint             // its card only carries the base's metadata to a later export
)

var descriptions = [...]string{
	Full:       "A causal language model",
	Merged:     "A causal language model with a merged LoRA adapter",
	Adapter:    "A LoRA adapter in PEFT's format",
	Checkpoint: "A training checkpoint",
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

// Files returns the card and the base's license files, by name.
func Files(kind Kind, b Base, t Training) map[string][]byte {
	m := metadata{
		BaseModel: cmp.Or(b.id, b.ancestor), LicenseName: b.licenseName, LicenseLink: b.licenseLink,
		Datasets: t.datasets, Library: "transformers", Pipeline: "text-generation", Tags: []string{ownTag},
	}
	if b.ImageTokens > 0 {
		m.Pipeline = "image-text-to-text"
	}
	if len(b.licenses) == 1 {
		m.License = b.licenses[0]
	} else if len(b.licenses) > 1 {
		m.License = b.licenses
	}
	relation := "finetune" // the Hub's "merge" is of several models
	if kind == Adapter {
		m.Library, relation = "peft", "adapter"
	}
	if b.id != "" {
		m.Relation = relation
	} else if b.ancestor != "" { // an adapter does not apply to it
		m.Relation = "finetune"
	}
	if t.objective != "" {
		m.Tags = append(m.Tags, t.objective)
	}
	if kind == Adapter || kind == Merged {
		m.Tags = append(m.Tags, "lora")
	}
	var card bytes.Buffer
	front, _ := yaml.Marshal(m) // strings always encode
	fmt.Fprintf(&card, "---\n%s---\n\n# %s\n\n%s, trained with gofsdp from %s.%s%s\n%s", front, b.title(), descriptions[kind], b.origin(),
		b.parts(kind)+b.serving(kind), b.terms(), b.example(kind, t)+t.sections)
	files := map[string][]byte{hfcache.CardFile: card.Bytes()}
	maps.Copy(files, b.files)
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
func (b Base) parts(kind Kind) string {
	switch notice := b.Layout.Notice(); {
	case kind == Adapter && b.Layout.TrainedVision:
		return "\n\nIt also adapts the vision encoder. In PEFT, load the base with `AutoModelForImageTextToText`. "
	case kind == Adapter && b.Layout.Multimodal:
		return "\n\nIt adapts only the text decoder. Load the base with `AutoModelForImageTextToText`: on `AutoModelForCausalLM`, PEFT ignores this adapter."
	case kind != Adapter && notice != "":
		return "\n\nNote: " + notice + "."
	}
	return ""
}

// serving returns paragraphs on what servers need, or "".
func (b Base) serving(kind Kind) (s string) {
	if v := b.Videos; v.FrameTokens > 0 {
		s = fmt.Sprintf("\n\nIt was trained on videos, with %v frames per second, at most %d frames of a file and at most %d tokens per pair of frames. "+
			"Frames were chosen as by qwen-vl-utils; given a file, transformers and vLLM choose others. %s Images are limited to %d tokens.",
			v.FPS, v.MaxFrames, v.FrameTokens, serving.VideoVersionNote, b.ImageTokens)
		s += " For those frames, start vLLM with " + code(strings.Join(serving.VLLMVideoFlags(v), " ")) + ". " + serving.VideoTrustNote
	} else if b.ImageTokens > 0 {
		size, flags := fmt.Sprint("at most ", b.ImageTokens), fmt.Sprint("--image-max-tokens ", b.ImageTokens)
		if n := min(b.ImageMinTokens, b.ImageTokens); n > 0 {
			size, flags = fmt.Sprint(n, " to ", b.ImageTokens), fmt.Sprint("--image-min-tokens ", n, " ", flags)
		}
		s = fmt.Sprintf("\n\nIt was trained on images of %s tokens each, and the processor files here have that limit. "+
			"llama.cpp needs the encoder in a second file (`--mmproj`), and `%s`.", size, flags)
		if kind == Adapter && !b.Layout.TrainedVision && b.Adapter.VLLMObstacle() == "" {
			s += " vLLM uses the base's limit: pass `--mm-processor-kwargs` with the `size` in these files."
		}
	}
	if b.NeedsRounding && (kind == Full || kind == Merged) {
		s += roundingParagraph
	}
	if kind == Adapter && b.ResizedVocab > 0 {
		s += fmt.Sprintf("\n\nIt adds tokens. Before PEFT loads it, call `resize_token_embeddings(%d)` on the base.", b.ResizedVocab)
	}
	if kind == Adapter {
		s += b.adapterServing()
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
