package fsdp

import (
	"fmt"

	"github.com/gofsdp/gofsdp/collective"
	"github.com/gofsdp/gofsdp/device"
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
	for _, prog := range p.Programs() {
		for _, s := range prog.Steps {
			if _, ok := s.Op.(collective.Op); ok {
				continue
			}
			if err := p.checkStep(s, runs); err != nil {
				return fmt.Errorf("fsdp: program %s, %s, %s: %w", prog.Name, p.Units[s.Unit].Name, s.Cut, err)
			}
		}
	}
	return nil
}

// checkStep calls runs for a step's operation. cuBLASLt offers integer GEMMs by shape, so those are
// checked for every row-count bucket.
func (p *Plan) checkStep(s Step, runs func(op device.Op) error) error {
	if _, ok := s.Op.(*device.MatMulInt8); !ok || s.rows.len() == 0 {
		return runs(s.Op)
	}
	for _, op := range p.byBucket(s.Op, s.rows) {
		if op == nil {
			continue
		}
		if err := runs(op); err != nil {
			return err
		}
	}
	return nil
}
