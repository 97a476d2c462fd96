package backend

import (
	"fmt"

	"github.com/gofsdp/gofsdp/cpu"
	"github.com/gofsdp/gofsdp/internal/base/exit"
)

// ReferenceISA is the instruction set reported by a build without C kernels.
const ReferenceISA = "go"

// CheckISA rejects an instruction set above the machine's best.
func CheckISA(asked string, has cpu.ISA) error {
	level, err := cpu.ParseISA(asked)
	if err != nil {
		return fmt.Errorf("scaling.isa: %w", err)
	}
	if level > has {
		return fmt.Errorf("scaling.isa: %v is not supported by this CPU, whose best is %v; use auto", level, has)
	}
	return nil
}

// commonISA returns the level for ranks on these machines: the one that is asked
// for, or for auto the lowest. Ranks at different levels would give other bits
// than one rank does, and in bf16 other weights than each other's.
func commonISA(asked string, all []Machine) (string, error) {
	lowest, least := cpu.ISA(0), -1
	for rank, m := range all {
		if (m.ISA == ReferenceISA) != (all[0].ISA == ReferenceISA) {
			return "", fmt.Errorf("rank 0 on %s uses %s kernels and rank %d on %s uses %s: a build without C gives different results; run one build on all machines",
				all[0].Host, all[0].ISA, rank, m.Host, m.ISA)
		}
		if m.ISA == ReferenceISA {
			continue // it takes the place of any level
		}
		level, err := cpu.ParseISA(m.ISA)
		if err != nil {
			return "", fmt.Errorf("rank %d on %s uses the unknown instruction set %s: run one build on all machines", rank, m.Host, m.ISA)
		}
		if least < 0 || level < lowest {
			lowest, least = level, rank
		}
	}
	switch {
	case least < 0:
		return asked, nil
	case asked == Auto:
		return lowest.String(), nil
	}
	level, err := cpu.ParseISA(asked)
	if err != nil {
		return "", exit.User(fmt.Errorf("scaling.isa: %w", err))
	}
	if level > lowest {
		return "", exit.User(fmt.Errorf("scaling.isa: %v is not supported by rank %d on %s, whose best is %v; use auto", level, least, all[least].Host, lowest))
	}
	return asked, nil
}
