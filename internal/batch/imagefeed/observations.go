package imagefeed

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/data/pixels"
	"github.com/gofsdp/gofsdp/internal/data/tokenizer"
)

const (
	// firstObservedID leaves the lower half of the ids to the vocabulary and the rows' images.
	firstObservedID = 1 << 30
	// MaxObservedBytes bounds the file of an image that an episode or a tool supplies.
	MaxObservedBytes = 16 << 20
)

// Observations holds the images that one rank's episodes add during a rollout, as files in memory. Their ids
// mean nothing on another rank. It is a Table of those and of the rows' images, and is safe for concurrent use.
// A nil one accepts only the images of an episode's own row.
type Observations struct {
	rows      *data.ImageTable
	processor pixels.Processor
	limit     int    // of each episode's distinct images
	forget    func() // drops what was computed from earlier ids

	mu     sync.RWMutex
	images []*observed // by id
	byHash map[[sha256.Size]byte]*observed
	final  int // the first images, which Renumber has seen
}

type observed struct {
	data.Image
	file []byte
}

// NewObservations returns a table in which each episode may add that many images, or nil for 0.
func NewObservations(rows *data.ImageTable, limit int) (*Observations, error) {
	switch {
	case limit == 0:
		return nil, nil
	case rows == nil:
		return nil, errors.New("train.grpo.max_episode_images: the model reads only text; name one such as Qwen/Qwen3.5-4B, or remove the key")
	case rows.Tokens() > firstObservedID/2:
		return nil, errors.New("train.grpo.max_episode_images: the rows' images leave no ids for others; lower data.images.max_tokens, or use fewer rows")
	}
	p, err := rows.Processor()
	return &Observations{rows: rows, processor: p, limit: limit, forget: func() {}, byHash: map[[sha256.Size]byte]*observed{}}, err
}

// Attach makes an engine's source read o.
func (o *Observations) Attach(s *Source, e *fsdp.Engine) {
	if o != nil && s != nil {
		s.table = o
		o.forget = func() {
			s.Close()
			e.SetImages(s)
		}
	}
}

// Clear frees all images and their ids.
func (o *Observations) Clear() {
	if o == nil {
		return
	}
	o.forget()
	o.mu.Lock()
	defer o.mu.Unlock()
	o.images = nil
	o.final = 0
	clear(o.byHash)
}

// Len returns the number of added images.
func (o *Observations) Len() int {
	o.mu.RLock()
	defer o.mu.RUnlock()
	return len(o.images)
}

// firstID gives every image a range of the greatest size.
func (o *Observations) firstID(index int) int { return firstObservedID + index*o.processor.MaxTokens() }

func (o *Observations) indexOf(id int32) int {
	return int(id-firstObservedID) / o.processor.MaxTokens()
}

func (o *Observations) find(id int32) *observed {
	o.mu.RLock()
	defer o.mu.RUnlock()
	if id < firstObservedID || o.indexOf(id) >= len(o.images) {
		return nil
	}
	return o.images[o.indexOf(id)]
}

// Find implements Table.
func (o *Observations) Find(id int32) (data.Image, bool) {
	if m := o.find(id); m != nil {
		return m.Image, true
	}
	return o.rows.Find(id)
}

// Patches implements Table.
func (o *Observations) Patches(id int32, dst []float32) error {
	if m := o.find(id); m != nil {
		return o.processor.Patches(dst, m.file)
	}
	return o.rows.Patches(id, dst)
}

// Renumber orders the images since the last call by their hashes, so that the order of their arrival
// does not affect packing. It updates the lists of ids, which must not overlap.
func (o *Observations) Renumber(lists [][]int32) {
	if o == nil {
		return
	}
	o.forget()
	o.mu.Lock()
	defer o.mu.Unlock()
	slices.SortFunc(o.images[o.final:], func(a, b *observed) int { return bytes.Compare(a.Hash[:], b.Hash[:]) })
	o.final = len(o.images)
	shifts := make([]int32, len(o.images))
	for i, m := range o.images {
		shifts[o.indexOf(m.FirstID)] = int32(o.firstID(i)) - m.FirstID
		m.FirstID = int32(o.firstID(i))
	}
	for _, ids := range lists {
		for i, id := range ids {
			if id >= firstObservedID {
				ids[i] += shifts[o.indexOf(id)]
			}
		}
	}
}

// inspect checks and sizes a new image.
func (o *Observations) inspect(m *observed) (err error) {
	if len(m.file) > MaxObservedBytes {
		return fmt.Errorf("the file exceeds %d MiB; shrink it", MaxObservedBytes>>20)
	}
	if m.Width, m.Height, err = pixels.Size(m.file); err != nil {
		return err
	}
	if m.Rows, m.Columns, err = o.processor.Grid(m.Width, m.Height); err != nil {
		return err
	}
	if m.Tokens() > o.processor.MaxTokens() {
		if m.Width*m.Height < o.processor.MinPixels && 2*o.processor.MinPixels > o.processor.MaxPixels {
			return fmt.Errorf("%dx%d pixels are enlarged to %d tokens, above data.images.max_tokens; raise it, or lower data.images.min_tokens",
				m.Width, m.Height, m.Tokens())
		}
		return fmt.Errorf("%dx%d pixels are too narrow for data.images.max_tokens; crop or pad the image", m.Width, m.Height)
	}
	return pixels.Verify(m.file)
}

// add gives m its ids, which are those of an equal image if there is one.
func (o *Observations) add(m *observed) error {
	o.mu.Lock()
	defer o.mu.Unlock()
	if equal := o.byHash[m.Hash]; equal != nil {
		*m = *equal
		return nil
	}
	if o.firstID(len(o.images)+1) > math.MaxInt32 {
		return errors.New("the rollout's images have too many tokens; lower data.images.max_tokens")
	}
	m.FirstID = int32(o.firstID(len(o.images)))
	o.images = append(o.images, m)
	o.byHash[m.Hash] = m
	return nil
}

// ErrTooManyImages reports an episode that exceeds its limit.
var ErrTooManyImages = errors.New("the episode has more new images than train.grpo.max_episode_images allows; raise it")

// LengthError reports a prompt that has too many tokens, with those of its images.
type LengthError struct{ Tokens, Limit int }

func (e *LengthError) Error() string {
	return fmt.Sprintf("the prompt has %d tokens, and the limit is %d", e.Tokens, e.Limit)
}

// EpisodeImages are the images of one episode. They are not safe for concurrent use.
type EpisodeImages struct {
	table *Observations
	known map[[sha256.Size]byte]*observed
	room  int
}

// ForEpisode returns the images of an episode that begins with those of its row.
func (o *Observations) ForEpisode(row []data.Image) *EpisodeImages {
	e := &EpisodeImages{table: o, known: map[[sha256.Size]byte]*observed{}}
	for _, m := range row {
		e.known[m.Hash] = &observed{Image: m}
	}
	if o != nil {
		e.room = o.limit
	}
	return e
}

// Expand replaces the pad tokens in ids by the tokens of first, and then of the images in some data URLs. If it
// refuses those, or the result would exceed maxTokens, it adds no image.
func (e *EpisodeImages) Expand(tok *tokenizer.Tokenizer, ids []int32, first []data.Image, urls []string, maxTokens int) ([]int32, error) {
	var used []*observed
	for _, m := range first {
		used = append(used, &observed{Image: m})
	}
	added := map[[sha256.Size]byte]*observed{}
	for i, url := range urls {
		m, err := e.open(url, added)
		if err != nil {
			return nil, fmt.Errorf("image %d: %w", i+1, err)
		}
		used = append(used, m)
	}
	tokens := len(ids)
	for _, m := range used {
		tokens += m.Tokens() - 1
	}
	if tokens > maxTokens {
		return nil, &LengthError{tokens, maxTokens}
	}
	for hash, m := range added {
		if err := e.table.add(m); err != nil {
			return nil, err
		}
		e.known[hash] = m
		e.room--
	}
	images := make([]data.Image, len(used))
	for i, m := range used {
		images[i] = m.Image
	}
	return data.ExpandImages(tok, ids, images)
}

// open returns the image in a data URL, and lists it in added if it is new.
func (e *EpisodeImages) open(url string, added map[[sha256.Size]byte]*observed) (*observed, error) {
	if !pixels.IsDataURL(url) {
		return nil, errors.New(`URLs and paths are not fetched; send the image as "data:image/png;base64,..."`)
	}
	file, err := pixels.DecodeDataURL(url)
	if err != nil {
		return nil, err
	}
	hash := sha256.Sum256(file)
	if m := cmp.Or(e.known[hash], added[hash]); m != nil {
		return m, nil
	} else if len(added) == e.room {
		return nil, ErrTooManyImages
	}
	added[hash] = &observed{data.Image{Hash: hash}, file}
	return added[hash], e.table.inspect(added[hash])
}
