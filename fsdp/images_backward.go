package fsdp

import (
	"fmt"

	"github.com/gofsdp/gofsdp/collective"
	"github.com/gofsdp/gofsdp/device"
)

// With Images.Train, a micro-batch leaves the gradients of its rows' features in towerPlan.rowGradients.
// The engine then sums them for each distinct image, and runs the tower's backward pass on it. The
// tower's gradients are zeroed and reduced once per step, whether or not a rank has images.

// deepstackBackCut labels the steps of deepstackGradients.
const deepstackBackCut = "deepstack.scatter"

// zeroTowerGradients begins the tower's gradients in a step's first micro-batch.
func (b *builder) zeroTowerGradients() {
	for _, u := range b.plan.trained {
		if u.kind == towerUnit && !b.add {
			b.step(Step{Op: &device.Fill{Dst: b.plan.gradient(u.index, extent{0, u.Len}), N: u.Len}, Unit: u.index, Cut: "vision.zero"})
		}
	}
}

// keepFeatureGradient copies dx, the gradient of a block's input, if trained features were added to that input.
func (b *builder) keepFeatureGradient(layer int, dx device.Tensor) {
	if kept := b.plan.tower.rowGradients; layer < len(kept) {
		b.copyOrCastAs("images.back", kept[layer], dx)
	}
}

// deepstackGradients is the backward pass of ringBuilder.gatherDeepstack. A block's owner collects the
// gradients of all micro-batches, and a reduce-scatter with the other stages' zeros takes each one home.
type deepstackGradients struct {
	ringBuilder
	collected map[int]device.Tensor // by block: [stages,rows,Hidden]
}

// of returns a block's collected gradients, which start as zeros.
func (d deepstackGradients) of(layer int) device.Tensor {
	if d.collected[layer].Absent() {
		p := d.plan
		all := d.Value("deepstack gradients of all stages", p.Type, p.stages()*int(p.tower.rowGradients[1+layer].Len))
		sized := d.sized
		d.sized = false
		d.step(Step{Op: &device.Fill{Dst: all, N: int(all.Len)}, Unit: d.unit, Cut: deepstackBackCut, unused: []string{"Dst"}})
		d.sized = sized
		d.collected[layer] = all
	}
	return d.collected[layer]
}

// collect copies dx, the gradient of a task's output, if trained features were added to that output.
func (d deepstackGradients) collect(t task, dx device.Tensor) {
	if own := d.plan.tower.rowGradients; 1+t.layer < len(own) {
		ofHome := d.of(t.layer).Slice(int64(t.home)*own[0].Len, own[0].Len)
		d.copyOrCastAs(deepstackBackCut, d.plan.inHalf(ofHome, t.half), dx)
	}
}

// scatter fills the deepstack's part of towerPlan.rowGradients.
func (d deepstackGradients) scatter() {
	own := d.plan.tower.rowGradients
	for layer := range len(own) - 1 {
		d.communicate(deepstackBackCut, &collective.ReduceScatter{Data: d.of(layer), Out: own[1+layer], Name: fmt.Sprint("deepstack gradients ", layer)})
	}
}

// backwardImages adds the terms of the last micro-batch's images to the tower's gradients. run executes
// a program after the work of the compute stream, and waits for it.
func (e *Engine) backwardImages(run func(*Program) error) error {
	if !e.Plan.trainsTower() {
		return nil
	}
	for _, g := range e.images.distinct() {
		e.sumRowGradients(g)
		pass, err := e.stageImage(g)
		if err != nil {
			return err
		}
		if err := run(e.backwardProgram(pass, g)); err != nil {
			return err
		}
		e.images.fills.used = 0
		e.images.sums.used = 0
	}
	return nil
}

// sumRowGradients launches the sum of the gradients of all rows that hold an image, into towerPlan.imageGradients.
func (e *Engine) sumRowGradients(g imageGrid) {
	s, t := &e.images, &e.Plan.tower
	for k, sum := range t.imageGradients {
		e.launchUnplanned(s.fills.next(device.Fill{Dst: e.at(sum), N: int(sum.Len)}))
		for _, r := range s.runs {
			if r.imageGrid == g {
				ofImage, ofRows := e.runFeatures(r, sum, t.rowGradients[k])
				e.launchUnplanned(s.sums.next(device.ReduceSum{Srcs: []device.Tensor{ofImage, ofRows}, Dst: ofImage, N: int(ofImage.Len)}))
			}
		}
	}
}
