package data

import (
	"cmp"
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/gofsdp/gofsdp/internal/base/imageid"
	"github.com/gofsdp/gofsdp/internal/data/chat"
	"github.com/gofsdp/gofsdp/internal/data/imageref"
	"github.com/gofsdp/gofsdp/internal/data/pack"
	"github.com/gofsdp/gofsdp/internal/data/tokenizer"
)

// tokenID returns the id of a special token that images or videos need.
func tokenID(e pack.Encoder, token string) (int32, error) {
	if ids := e.Encode(nil, token); len(ids) == 1 {
		return ids[0], nil
	}
	return 0, fmt.Errorf("images and videos need the token %s, which the tokenizer lacks; use the model's own tokenizer", token)
}

// padTokens are the tokens of a rendered chat that stand for its images. Those of videos are -1 if it has none.
type padTokens struct {
	encoder                  pack.Encoder
	image, video, start, end int32
}

func findPadTokens(e pack.Encoder, hasVideos bool) (p padTokens, err error) {
	p = padTokens{e, -1, -1, -1, -1}
	if p.image, err = tokenID(e, chat.ImagePad); err != nil || !hasVideos {
		return p, err
	}
	var errs [3]error
	p.video, errs[0] = tokenID(e, chat.VideoPad)
	p.start, errs[1] = tokenID(e, "<|vision_start|>")
	p.end, errs[2] = tokenID(e, "<|vision_end|>")
	return p, cmp.Or(errs[:]...)
}

func (p padTokens) has(id int32) bool { return id == p.image || id == p.video }

func (p padTokens) names() string {
	if p.video < 0 {
		return chat.ImagePad
	}
	return chat.ImagePad + " and " + chat.VideoPad
}

// expand appends the tokens that replace the pad token of m, with flags. after has the tokens that follow the pad token.
//
// A video with timestamps has a start and an end token around each pair of frames. The template's two are not kept
// around the whole, as in transformers from 5.25 on.
func (p padTokens) expand(dst []int32, m Image, after []int32, flags int32) []int32 {
	stamped := m.HasTimestamps()
	wrapped := stamped && len(dst) > 0 && dst[len(dst)-1]&^pack.NoLoss == p.start && len(after) > 0 && after[0]&^pack.NoLoss == p.end
	if wrapped {
		dst = dst[:len(dst)-1]
	}
	id := m.FirstID
	for pair := range m.pairs() {
		if stamped {
			dst = append(p.appendTimestamp(dst, m.Video.timestamp(pair), flags), p.start|flags)
		}
		for range m.Rows * m.Columns {
			dst, id = append(dst, id|flags), id+1
		}
		if stamped {
			dst = append(dst, p.end|flags)
		}
	}
	if wrapped {
		return dst[:len(dst)-1] // the template's end token follows
	}
	return dst
}

// appendTimestamp encodes the spaces and punctuation at the end of dst again, since they can share a token with the "<".
func (p padTokens) appendTimestamp(dst []int32, timestamp string, flags int32) []int32 {
	from := len(dst)
	for ; from > 0; from-- {
		token := string(p.encoder.TokenBytes(dst[from-1] &^ pack.NoLoss))
		if token == "" || !utf8.ValidString(token) || strings.ContainsFunc(token, isWordRune) {
			break
		}
		timestamp = token + timestamp
	}
	for _, id := range p.encoder.Encode(nil, timestamp) {
		if from == len(dst) || dst[from]&^pack.NoLoss != id {
			dst = append(dst[:from], id|flags)
		}
		from++
	}
	return dst
}

func isWordRune(r rune) bool { return unicode.In(r, unicode.Letter, unicode.Number, unicode.Mark) }

// checkTextIDs rejects tokens that would be taken for those of an image.
func (t *ImageTable) checkTextIDs(ids []int32) error {
	for _, id := range ids {
		if id &^= pack.NoLoss; imageid.Is(id, t.settings.Vocab) {
			return fmt.Errorf("the text has token %d, but the model's vocabulary has %d; use the model's own tokenizer", id, t.settings.Vocab)
		}
	}
	return nil
}

// expandTree replaces each pad token of a tokenized chat with the masked ids of its image, and moves
// x.forks and x.replies along. Pad number k on a path from the root stands for image k.
func (b *builder) expandTree(x *batch, ids []int32, images []rowImage) ([]int32, error) {
	pad, err := findPadTokens(b.encoder, slices.ContainsFunc(images, isVideo))
	if err == nil {
		err = b.corpus.images.checkTextIDs(ids)
	}
	if err != nil {
		return nil, err
	}
	var out []int32
	var pads []int64                    // their depths on the current path, before the expansion
	added := make([]int64, len(images)) // by each expansion
	moved := make([]int, 0, len(ids)+1)
	forks, depth := x.forks, int64(0)
	for i, id := range ids {
		if len(forks) > 0 && forks[0].At == int64(i) {
			f := &forks[0]
			forks, depth = forks[1:], f.Depth
			kept, _ := slices.BinarySearch(pads, depth)
			pads, f.At = pads[:kept], int64(len(out))
			for _, n := range added[:kept] {
				f.Depth += n
			}
		}
		moved = append(moved, len(out))
		switch {
		case !pad.has(id &^ pack.NoLoss):
			out = append(out, id)
		case len(pads) == len(images):
			return nil, fmt.Errorf("the text has %s more often than it has images; remove that token", chat.ImagePad)
		default:
			out = pad.expand(out, images[len(pads)].Image, ids[i+1:], pack.NoLoss)
			added[len(pads)], pads = int64(len(out)-moved[i]-1), append(pads, depth)
		}
		depth++
	}
	moved = append(moved, len(out))
	for i, reply := range x.replies {
		x.replies[i] = chat.Span{Start: moved[reply.Start], End: moved[reply.End]}
	}
	return out, b.corpus.images.checkPositions(len(out), images)
}

// ExpandImages returns the tokens of a rendered prompt with the ids of images in place of its pad tokens.
// Without images, it returns ids.
func ExpandImages(t *tokenizer.Tokenizer, ids []int32, images []Image) ([]int32, error) {
	if len(images) == 0 {
		return ids, nil
	}
	pad, err := findPadTokens(t, slices.ContainsFunc(images, func(m Image) bool { return m.Video != nil }))
	if err != nil {
		return nil, err
	}
	var out []int32
	pads := 0
	for i, id := range ids {
		if !pad.has(id) {
			out = append(out, id)
		} else if pads++; pads <= len(images) {
			out = pad.expand(out, images[pads-1], ids[i+1:], 0)
		}
	}
	if pads != len(images) {
		return nil, fmt.Errorf("the number of images is %d, but that of %s in the prompt is %d; write no such token, and use the model's own chat template", len(images), pad.names(), pads)
	}
	return out, nil
}

// expandPrompt verifies and numbers the images of a prompt, and returns them and its expanded tokens.
func (t *ImageTable) expandPrompt(tok *tokenizer.Tokenizer, ids []int32, images []rowImage) (_ []int32, numbered []Image, err error) {
	if len(images) == 0 {
		return ids, nil, nil
	}
	for _, err := range []error{t.checkTextIDs(ids), t.verifyImages(images)} {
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
	return ids, numbered, cmp.Or(err, t.checkPositions(len(ids), images))
}

// ExpandFiles is ExpandImages for image and video files, which it adds to the table. They may be anywhere.
func (t *ImageTable) ExpandFiles(ctx context.Context, tok *tokenizer.Tokenizer, ids []int32, files []imageref.File) ([]int32, error) {
	images := make([]rowImage, len(files))
	for i, file := range files {
		path, err := filepath.Abs(file.Path)
		images[i].name = file.Path
		if err == nil && file.IsVideo {
			images[i].imageFile, err = t.openVideoFile(ctx, path, chat.VideoOptions{}, orDiscard(nil))
		} else if err == nil {
			images[i].imageFile, err = t.openFile(path)
		}
		if err != nil {
			return nil, fmt.Errorf("%s: %w", file.Path, err)
		}
	}
	ids, _, err := t.expandPrompt(tok, ids, images)
	return ids, err
}
