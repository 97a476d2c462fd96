package fsdp

import "github.com/gofsdp/gofsdp/device"

// indexTable is a constant I32 tensor, which NewEngine fills.
type indexTable struct {
	device.Tensor
	at func(i int) int
}

// indexTable returns the table of n indices with that name, and adds it if the plan lacks it.
func (p *Plan) indexTable(name string, n int, at func(i int) int) device.Tensor {
	for _, t := range p.indexTables {
		if p.Buffers[t.Buf-1].Name == name {
			return t.Tensor
		}
	}
	t := p.keep(name, Tables, device.I32, n)
	p.indexTables = append(p.indexTables, indexTable{t, at})
	return t
}

func (e *Engine) writeIndexTables() error {
	for _, t := range e.Plan.indexTables {
		if err := e.upload(t.Tensor, func(staged device.Tensor, first int64) {
			for i := range staged.I32() {
				staged.I32()[i] = int32(t.at(int(first) + i))
			}
		}); err != nil {
			return err
		}
	}
	return nil
}
