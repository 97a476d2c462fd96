package fsdp

// A micro-batch's route starts at stage 0, and its hop h is on stage h mod stages. Normally block l runs
// at hop l. If the period of a hybrid model's blocks has a common factor with the number of stages, a few
// stages then get all attention blocks, and thus all KV caches. With SpreadBlocks, the route has an idle
// hop after every few laps, which moves the later attention blocks to the next stages.

// blocksPerSkip returns the number of blocks between two idle hops. It counts whole laps, each of
// which gives every stage one block. A route without idle hops has at least Model.Layers.
func (o *Options) blocksPerSkip() int {
	period := len(o.Model.DeltaNet.Pattern)
	if !o.SpreadBlocks || period == 0 {
		return o.Model.Layers
	}
	// One in this many stages gets attention blocks, so it takes that many offsets to reach all.
	offsets := period
	for period%offsets != 0 || o.stages()%offsets != 0 {
		offsets--
	}
	return roundUp(o.Model.Layers, offsets*o.stages()) / offsets
}

// hopOf returns the hop at which a block runs.
func (o *Options) hopOf(layer int) int { return layer + layer/o.blocksPerSkip() }

// blockAt returns the block that runs at a hop, or −1 if there is none.
func (o *Options) blockAt(hop int) int {
	layer := hop - hop/(o.blocksPerSkip()+1)
	if hop < 0 || layer >= o.Model.Layers || o.hopOf(layer) != hop {
		return -1
	}
	return layer
}

// ownerOf returns the stage that stores a block.
func (o *Options) ownerOf(layer int) int { return o.hopOf(layer) % o.stages() }

// blocksOf returns a stage's blocks in ascending order.
func (o *Options) blocksOf(stage int) (layers []int) {
	for layer := range o.Model.Layers {
		if o.ownerOf(layer) == stage {
			layers = append(layers, layer)
		}
	}
	return layers
}
