package imagefeed

// Reuse says when a run needs a training image again. It needs those of its evaluations in each of them.
type Reuse int

// The values of Reuse.
const (
	Never     Reuse = iota // as in a single epoch
	NextEpoch              // so the first images that fit stay
	Soon                   // as within a rollout, so the newest images replace the oldest
)

// featureCache has the outputs of a frozen vision encoder, by the first id of an image or a pair of frames.
type featureCache struct {
	byID  map[int32][]byte
	free  int64 // bytes
	reuse Reuse
	order []int32 // of the training images, if they are reused Soon
}

// maxRolloutFeatureBytes bounds what a run keeps of images that it needs again only Soon.
const maxRolloutFeatureBytes = 4 << 30

// CacheFeatures makes s keep up to that many bytes of features. s may be nil.
func (s *Source) CacheFeatures(bytes int64, reuse Reuse) {
	if reuse == Soon {
		bytes = min(bytes, maxRolloutFeatureBytes)
	}
	if s != nil {
		s.features = featureCache{byID: map[int32][]byte{}, free: bytes, reuse: reuse}
	}
}

// Features implements fsdp.FeatureCache.
func (s *Source) Features(id int32) []byte {
	kept := s.features.byID[id]
	if kept != nil && s.take(id) { // it was announced before it was kept
		s.start()
	}
	return kept
}

// KeepFeatures implements fsdp.FeatureCache. It keeps no observation, whose id is used again, and nothing once an
// unreadable image was left blank.
func (s *Source) KeepFeatures(id int32, size int) []byte {
	c := &s.features
	if id >= firstObservedID || s.Failed() || c.reuse == Never && !s.evaluating {
		return nil
	}
	for c.free < int64(size) && len(c.order) > 0 {
		c.free += int64(len(c.byID[c.order[0]]))
		delete(c.byID, c.order[0])
		c.order = c.order[1:]
	}
	if c.free < int64(size) {
		return nil
	}
	c.free -= int64(size)
	c.byID[id] = make([]byte, size)
	if c.reuse == Soon {
		c.order = append(c.order, id)
	}
	return c.byID[id]
}
