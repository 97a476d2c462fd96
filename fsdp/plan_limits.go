package fsdp

import (
	"fmt"

	"github.com/gofsdp/gofsdp/collective"
	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/kernel/rowshape"
)

// limited is a device that supports only some operations. It is queried before operands have
// addresses.
type limited interface {
	// Runs returns why the device cannot run op, or nil if it can.
	Runs(op device.Op) error
}

// Limits calls runs for each of the plan's operations except collectives. It returns the first
// error, annotated with the operation's position in the plan.
func (p *Plan) Limits(runs func(op device.Op) error) error {
	checked := map[integerGEMM]bool{}
	for _, prog := range p.Programs() {
		for _, s := range prog.Steps {
			if _, ok := s.Op.(collective.Op); ok {
				continue
			}
			if err := p.checkStep(s, runs, checked); err != nil {
				return fmt.Errorf("fsdp: program %s, %s, %s: %w", prog.Name, p.Units[s.Unit].Name, s.Cut, err)
			}
		}
	}
	return nil
}

// integerGEMM identifies the steps whose MatMulInt8 has the same shapes on the filled rows.
type integerGEMM struct {
	m, n, k int
	transB  bool
}

// checkStep calls runs for a step's operation. cuBLASLt offers integer GEMMs by shape, so those are
// checked for every row-count bucket, and once for every shape of the filled rows.
func (p *Plan) checkStep(s Step, runs func(op device.Op) error, checked map[integerGEMM]bool) error {
	gemm, ok := s.Op.(*device.MatMulInt8)
	if !ok {
		return runs(s.Op)
	}
	ops, key := []device.Op{gemm}, integerGEMM{gemm.M, gemm.N, gemm.K, gemm.TransB}
	if s.rows.len() > 0 {
		ops = p.byBucket(gemm, s.rows)
	} else if s.sized && !checked[key] {
		checked[key] = true
		grid := p.grids()[s.part]
		for _, shape := range grid.Shapes() {
			ops = append(ops, rowshape.Resized(gemm, grid.Full.Rows(), shape))
		}
	}
	for _, op := range ops {
		if op == nil {
			continue
		}
		if err := runs(op); err != nil {
			return err
		}
	}
	return nil
}
