package ptx

import "math/bits"

// laneBits is the content of a register in one lane.
type laneBits interface{ uint32 | uint64 }

// each applies f to all lanes. Frequent instructions have loops of their own, which save the call.
func each[W laneBits](f func(x, y W) W) func(d, a, b, c *[32]W) {
	return func(d, a, b, _ *[32]W) {
		for i := range d {
			d[i] = f(a[i], b[i])
		}
	}
}

// arithmetic returns the function that applies an integer operation to all lanes, or nil if there
// is none. T is the operands' type, which is signed or unsigned and as wide as W.
func arithmetic[W laneBits, T laneBits | int32 | int64](op, form string) func(d, a, b, c *[32]W) {
	signed := ^T(0) < 0
	switch op {
	case "add":
		return func(d, a, b, _ *[32]W) {
			for i := range d {
				d[i] = a[i] + b[i]
			}
		}
	case "sub":
		return func(d, a, b, _ *[32]W) {
			for i := range d {
				d[i] = a[i] - b[i]
			}
		}
	case "mul":
		if form != "lo" {
			return each(highProduct[W, T])
		}
		return func(d, a, b, _ *[32]W) {
			for i := range d {
				d[i] = a[i] * b[i]
			}
		}
	case "mad":
		return func(d, a, b, c *[32]W) {
			if form == "lo" {
				for i := range d {
					d[i] = a[i]*b[i] + c[i]
				}
				return
			}
			for i := range d {
				d[i] = highProduct[W, T](a[i], b[i]) + c[i]
			}
		}
	case "neg":
		return each(func(x, _ W) W { return -x })
	case "div": // division by zero is undefined in PTX; GPUs return all ones
		return each(func(x, y W) W {
			if y == 0 {
				return ^W(0)
			}
			return W(T(x) / T(y))
		})
	case "rem":
		return each(func(x, y W) W {
			if y == 0 {
				return x
			}
			return W(T(x) % T(y))
		})
	case "min":
		return func(d, a, b, _ *[32]W) {
			for i := range d {
				d[i] = W(min(T(a[i]), T(b[i])))
			}
		}
	case "max":
		return func(d, a, b, _ *[32]W) {
			for i := range d {
				d[i] = W(max(T(a[i]), T(b[i])))
			}
		}
	case "sad":
		return func(d, a, b, c *[32]W) {
			for i := range d {
				d[i] = c[i] + W(max(T(a[i]), T(b[i]))-min(T(a[i]), T(b[i])))
			}
		}
	case "abs":
		if signed {
			return each(func(x, _ W) W { return W(max(T(x), -T(x))) })
		}
	}
	return nil
}

// highProduct returns the upper half of the double-width product of x and y, read as T.
func highProduct[W laneBits, T laneBits | int32 | int64](x, y W) W {
	hi, lo := bits.Mul64(uint64(x), uint64(y))
	if uint64(^W(0))>>32 == 0 {
		hi = lo >> 32
	}
	if T(x) < 0 {
		hi -= uint64(y)
	}
	if T(y) < 0 {
		hi -= uint64(x)
	}
	return W(hi)
}

// logic returns the function that applies a bitwise operation to all lanes. mask has the type's bits.
func logic[W laneBits](op string, mask W) func(d, a, b, c *[32]W) {
	return map[string]func(d, a, b, c *[32]W){
		"and": func(d, a, b, _ *[32]W) {
			for i := range d {
				d[i] = a[i] & b[i]
			}
		},
		"or": func(d, a, b, _ *[32]W) {
			for i := range d {
				d[i] = a[i] | b[i]
			}
		},
		"xor": func(d, a, b, _ *[32]W) {
			for i := range d {
				d[i] = a[i] ^ b[i]
			}
		},
		"not":  each(func(x, _ W) W { return ^x & mask }),
		"cnot": each(func(x, _ W) W { return W(bit(x == 0)) }),
	}[op]
}
