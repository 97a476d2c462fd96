package data

import (
	"fmt"
	"path/filepath"
	"slices"

	"github.com/gofsdp/gofsdp/data/tokenizer"
	"github.com/gofsdp/gofsdp/internal/base/imageid"
	"github.com/gofsdp/gofsdp/internal/dataformat/chat"
)

// imagePad returns the id of chat.ImagePad.
func imagePad(e Encoder) (int32, error) {
	if pad := e.Encode(nil, chat.ImagePad); len(pad) == 1 {
		return pad[0], nil
	}
	return 0, fmt.Errorf("images need the token %s, which the tokenizer lacks; use the model's own tokenizer", chat.ImagePad)
}

func (m Image) appendIDs(dst []int32, flags int32) []int32 {
	for i := range int32(m.Tokens()) {
		dst = append(dst, (m.FirstID+i)|flags)
	}
	return dst
}

// checkTextIDs rejects tokens that would be taken for those of an image.
func (t *ImageTable) checkTextIDs(ids []int32) error {
	for _, id := range ids {
		if id &^= noLoss; imageid.Is(id, t.settings.Vocab) {
			return fmt.Errorf("the text has token %d, but the model's vocabulary has %d; use the model's own tokenizer", id, t.settings.Vocab)
		}
	}
	return nil
}

// expandTree replaces each pad token of a tokenized chat with the masked ids of its image, and moves
// x.forks and x.replies along. Pad number k on a path from the root stands for image k.
func (b *builder) expandTree(x *batch, ids []int32, images []rowImage) ([]int32, error) {
	pad, err := imagePad(b.encoder)
	if err == nil {
		err = b.corpus.images.checkTextIDs(ids)
	}
	if err != nil {
		return nil, err
	}
	var out []int32
	var pads []int64 // their depths on the current path, before the expansion
	moved := make([]int, 0, len(ids)+1)
	forks, depth := x.forks, int64(0)
	for i, id := range ids {
		if len(forks) > 0 && forks[0].at == int64(i) {
			f := &forks[0]
			forks, depth = forks[1:], f.depth
			kept, _ := slices.BinarySearch(pads, depth)
			pads, f.at = pads[:kept], int64(len(out))
			for _, image := range images[:kept] {
				f.depth += int64(image.Tokens() - 1)
			}
		}
		moved = append(moved, len(out))
		switch {
		case id&^noLoss != pad:
			out = append(out, id)
		case len(pads) == len(images):
			return nil, fmt.Errorf("the text has %s more often than it has images; remove that token", chat.ImagePad)
		default:
			out, pads = images[len(pads)].appendIDs(out, noLoss), append(pads, depth)
		}
		depth++
	}
	moved = append(moved, len(out))
	for i, reply := range x.replies {
		x.replies[i] = chat.Span{Start: moved[reply.Start], End: moved[reply.End]}
	}
	return out, nil
}

// ExpandImages returns the tokens of a rendered prompt with the ids of images in place of its pad tokens.
// Without images, it returns ids.
func ExpandImages(t *tokenizer.Tokenizer, ids []int32, images []Image) ([]int32, error) {
	if len(images) == 0 {
		return ids, nil
	}
	pad, err := imagePad(t)
	if err != nil {
		return nil, err
	}
	var out []int32
	pads := 0
	for _, id := range ids {
		if id != pad {
			out = append(out, id)
		} else if pads++; pads <= len(images) {
			out = images[pads-1].appendIDs(out, 0)
		}
	}
	if pads != len(images) {
		return nil, fmt.Errorf("the number of images is %d, but that of %s in the prompt is %d; write no such token, and use the model's own chat template", len(images), chat.ImagePad, pads)
	}
	return out, nil
}

// expandPrompt verifies and numbers the images of a prompt, and returns them and its expanded tokens.
func (t *ImageTable) expandPrompt(tok *tokenizer.Tokenizer, ids []int32, images []rowImage) (_ []int32, numbered []Image, err error) {
	if len(images) == 0 {
		return ids, nil, nil
	}
	for _, err := range []error{t.checkTextIDs(ids), verifyImages(images)} {
		if err != nil {
			return nil, nil, err
		}
	}
	if err := t.number(images); err != nil {
		return nil, nil, err
	}
	for _, image := range images {
		numbered = append(numbered, image.Image)
	}
	ids, err = ExpandImages(tok, ids, numbered)
	return ids, numbered, err
}

// ExpandFiles is ExpandImages for image files, which it adds to the table. They may be anywhere.
func (t *ImageTable) ExpandFiles(tok *tokenizer.Tokenizer, ids []int32, paths []string) ([]int32, error) {
	images := make([]rowImage, len(paths))
	for i, name := range paths {
		path, err := filepath.Abs(name)
		images[i].name = name
		if err == nil {
			images[i].imageFile, err = t.openFile(path)
		}
		if err != nil {
			return nil, fmt.Errorf("%s: %w", name, err)
		}
	}
	ids, _, err := t.expandPrompt(tok, ids, images)
	return ids, err
}

// isImage reports whether a token of a document belongs to an image.
func (t *tokenFile) isImage(doc int32, at int64) bool {
	return t.token(doc, at)&^noLoss > int32(t.maxID)
}

// cutsImage reports whether truncating a long example would split an image, or take one from a prompt.
func (d *Dataset) cutsImage(doc int32) bool {
	f := d.file
	if f.pairs {
		leaves := d.shapeOf(f.entry(doc)).leaves
		return slices.ContainsFunc(leaves[:], func(l leaf) bool { return l.rows > 0 && f.isImage(doc, l.from+l.rows-1) })
	}
	from, to := d.window(doc)
	for at := from; from > 0 && at >= 0; at-- {
		if f.isImage(doc, at) {
			return true
		}
	}
	return f.piece(doc).to == 0 && f.isImage(doc, to-1) // a piece of a tree ends at its last target
}
