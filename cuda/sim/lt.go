//go:build sim && cgo && linux

package sim

import (
	"fmt"
	"hash/fnv"
	"math"
	"slices"
	"unsafe"

	host "github.com/gofsdp/gofsdp/device"
)

// The cuBLASLt descriptors: cublasLtMatmulDesc_t, cublasLtMatrixLayout_t and cublasLtMatmulPreference_t.
// They are host objects and belong to no context. As in libcublasLt 13.1, an attribute's size is checked
// when it is set, and its value when a GEMM uses it.
type (
	operation struct {
		name           string
		compute, scale int
		transA, transB int32
		epilogue       uint32
		bias           uint64
	}
	layout struct {
		name       string
		typ        int
		rows, cols uint64
		ld         int64
	}
	preference struct {
		name       string
		workspace  uint64
		schemes    uint32
		alignments [4]uint32 // of A, B, C and D, in bytes
	}
)

// ltState holds the live cuBLASLt descriptors, by handle.
type ltState struct {
	operations  map[uintptr]*operation
	layouts     map[uintptr]*layout
	preferences map[uintptr]*preference
}

// Values from cublasLt.h: cublasLtMatmulDescAttributes_t, cublasLtMatmulPreferenceAttributes_t (the
// alignments of B, C and D follow A's), cublasLtEpilogue_t and cublasLtReductionScheme_t.
const (
	ltTransA, ltTransB, ltEpilogue, ltBias            = 3, 4, 7, 8
	ltWorkspace, ltSchemes, ltAlignmentA              = 1, 3, 5
	epilogueDefault, epilogueBias                     = 1, 4
	schemeInPlace, schemeCompute, schemeOutput        = 1, 2, 4
	defaultSchemes, defaultAlignment                  = 7, 256
	operandAlignment, workspaceAlignment       uint64 = 16, 256 // required by the simulator's algorithms
)

// names lists the descriptors that have not been destroyed.
func (l *ltState) names() (all []string) {
	for _, o := range l.operations {
		all = append(all, o.name)
	}
	for _, o := range l.layouts {
		all = append(all, o.name)
	}
	for _, o := range l.preferences {
		all = append(all, o.name)
	}
	slices.Sort(all)
	return all
}

// createDescriptor creates a cuBLASLt descriptor and stores its handle in *to.
func (m *Machine) createDescriptor[T any](objects map[uintptr]*T, kind int, to *uintptr, make func(name string) *T) error {
	if to == nil {
		return decline(BLASInvalidValue, "a null pointer for the %s", kindNames[kind])
	}
	*to = m.handle(kind)
	objects[*to] = make(fmt.Sprintf("%s %d", kindNames[kind], number(*to)))
	return nil
}

// destroyDescriptor destroys a cuBLASLt descriptor. A null handle is allowed.
func destroyDescriptor[T any](objects map[uintptr]*T, kind int, handle uintptr) error {
	if handle == 0 {
		return nil
	}
	_, err := findDescriptor(objects, kind, handle)
	delete(objects, handle)
	return err
}

// findDescriptor resolves a descriptor's handle. The real library would dereference an invalid one.
func findDescriptor[T any](objects map[uintptr]*T, kind int, handle uintptr) (*T, error) {
	o, err := find(objects, kind, handle)
	return o, declineFor(BLASInvalidValue, err)
}

// setAttribute copies an attribute's value, n bytes at from, to its field in the map.
func setAttribute(of map[int][]byte, attribute int, from unsafe.Pointer, n uint64) error {
	to, ok := of[attribute]
	switch {
	case !ok:
		return decline(BLASInvalidValue, "attribute %d, of which the simulator has none", attribute)
	case from == nil:
		return decline(BLASInvalidValue, "a null pointer for attribute %d", attribute)
	case n != uint64(len(to)):
		return decline(BLASInvalidValue, "%d bytes for attribute %d, which has %d", n, attribute, len(to))
	}
	copy(to, unsafe.Slice((*byte)(from), n))
	return nil
}

// bytesOf returns the memory of *x.
func bytesOf[T any](x *T) []byte { return unsafe.Slice((*byte)(unsafe.Pointer(x)), unsafe.Sizeof(*x)) }

func (o *operation) attributes() map[int][]byte {
	return map[int][]byte{
		ltTransA:   bytesOf(&o.transA),
		ltTransB:   bytesOf(&o.transB),
		ltEpilogue: bytesOf(&o.epilogue),
		ltBias:     bytesOf(&o.bias),
	}
}

func (p *preference) attributes() map[int][]byte {
	all := map[int][]byte{ltWorkspace: bytesOf(&p.workspace), ltSchemes: bytesOf(&p.schemes)}
	for i := range p.alignments {
		all[ltAlignmentA+i] = bytesOf(&p.alignments[i])
	}
	return all
}

// problem is a cuBLASLt GEMM's operation descriptor and the layouts of A, B, C and D.
type problem struct {
	*operation
	layouts [4]*layout
}

// problem resolves the handles of a GEMM's descriptors.
func (m *Machine) problem(op uintptr, layouts [4]uintptr) (p problem, err error) {
	if p.operation, err = findDescriptor(m.lt.operations, kindOperation, op); err != nil {
		return p, err
	}
	for i, l := range layouts {
		if p.layouts[i], err = findDescriptor(m.lt.layouts, kindLayout, l); err != nil {
			return p, err
		}
	}
	return p, nil
}

// gemm validates the descriptors and returns the GEMM for matrices at the given addresses.
func (p *problem) gemm(alpha, beta *float32, a, b, d uint64) (*gemmOp, error) {
	la, lb, lc, ld := p.layouts[0], p.layouts[1], p.layouts[2], p.layouts[3]
	if c := (layout{ld.name, lc.typ, lc.rows, lc.cols, lc.ld}); c != *ld {
		return nil, decline(BLASNotSupported, "C is described as %+v, and the result as %+v: the simulator's results lie where C does", *lc, *ld)
	}
	g := gemmArguments{
		transA: int(p.transA), transB: int(p.transB), m: int(ld.rows), n: int(ld.cols), k: int(la.cols),
		alpha: alpha, beta: beta, a: a, b: b, c: d, typeA: la.typ, typeB: lb.typ, typeC: ld.typ,
		ldA: int(la.ld), ldB: int(lb.ld), ldC: int(ld.ld), compute: p.compute, algorithm: -1, integer: p.compute == compute32I,
	}
	if g.transA != 0 {
		g.k = int(la.rows)
	}
	x, err := g.check()
	if err != nil {
		return nil, err
	}
	for i, want := range []matrix{x.a, x.b} {
		if g.integer {
			want.rows = x.k // in codes, not words
		}
		if l := p.layouts[i]; int(l.rows) != want.rows || int(l.cols) != want.cols {
			return nil, decline(BLASInvalidValue, "%s is described as %d × %d, and the product needs %d × %d", want.name, l.rows, l.cols, want.rows, want.cols)
		}
	}
	switch {
	case g.integer && (p.scale != typeI32 || p.epilogue != epilogueDefault):
		return nil, decline(BLASNotSupported, "an integer GEMM with scale type %d and epilogue %d, want int32 (10) and the default (1)", p.scale, p.epilogue)
	case !g.integer && p.scale != typeF32:
		return nil, decline(BLASNotSupported, "alpha and beta of type %d: the simulator has fp32 (0)", p.scale)
	case x.m == 0 || x.n == 0:
		return nil, decline(BLASInvalidValue, "a product of %d × %d × %d", x.m, x.n, x.k)
	case p.epilogue == epilogueBias && p.bias == 0:
		return nil, decline(BLASInvalidValue, "an epilogue that adds a bias, and no bias")
	case p.epilogue == epilogueBias:
		x.bias = &matrix{"the bias", p.bias, x.c.typ, x.m, 1, x.m}
	case p.epilogue != epilogueDefault:
		return nil, decline(BLASNotSupported, "epilogue %d: the simulator has the default (1) and a bias (4)", p.epilogue)
	}
	return x, nil
}

// ltAlgorithm is the simulator's content of a cublasLtMatmulAlgo_t: the split-K reduction scheme, its
// workspace size, a hash of the problem that it was chosen for, and the assumed alignments of A, B, C and
// D.
type ltAlgorithm struct {
	scheme, workspace, problemHash uint64
	alignments                     [4]uint32
}

const algorithmMagic = 0x51a1_9047_0000_0000

// hash identifies the problem, so that an algorithm chosen for another one can be rejected.
func (p *problem) hash() uint64 {
	o, h := *p.operation, fnv.New64a()
	o.name, o.bias = "", 0
	fmt.Fprint(h, o)
	for _, l := range p.layouts {
		fmt.Fprint(h, l.typ, l.rows, l.cols, l.ld, ";")
	}
	return h.Sum64()
}

// choose implements cublasLtMatmulAlgoGetHeuristic for one result: the fastest reduction scheme that the
// preferences allow. It finds none unless A, B, the output and the bias are 16-byte aligned, or
// 4-byte aligned for integers.
func (p *problem) choose(by *preference, defect Defect) (ltAlgorithm, bool, error) {
	one := float32(1)
	alignment := operandAlignment
	integer := p.compute == compute32I
	if integer {
		one, alignment = math.Float32frombits(1), integerAlignment
	}
	x, err := p.gemm(&one, new(float32), 0, 0, 0)
	if err != nil || integer && defect.NoIntegerGEMM {
		return ltAlgorithm{}, false, err
	}
	for _, n := range []uint64{uint64(by.alignments[0]), uint64(by.alignments[1]), uint64(by.alignments[3]), p.bias} {
		if n%alignment != 0 {
			return ltAlgorithm{}, false, nil
		}
	}
	elements := uint64(x.m * x.n)
	best := ltAlgorithm{problemHash: p.hash(), alignments: by.alignments} // the default: no split-K
	for _, w := range []struct{ scheme, workspace uint64 }{
		{schemeOutput, 2 * elements * uint64(x.c.typ.Size())},
		{schemeInPlace, 4096},
		{schemeCompute, 2 * elements * uint64(host.F32.Size())},
	} {
		if uint64(by.schemes)&w.scheme != 0 && w.workspace <= by.workspace {
			best.scheme, best.workspace = w.scheme, w.workspace
			break
		}
	}
	return best, true, nil
}

func (w ltAlgorithm) write(to []uint64) {
	to[0] = algorithmMagic | w.scheme
	to[1] = w.workspace
	to[2] = w.problemHash
	copy(unsafe.Slice((*uint32)(unsafe.Pointer(&to[3])), 4), w.alignments[:])
}

// decodeAlgorithm reads a cublasLtMatmulAlgo_t and checks that it was chosen for this problem.
func (p *problem) decodeAlgorithm(from []uint64) (ltAlgorithm, error) {
	if from == nil {
		return ltAlgorithm{}, decline(BLASNotSupported, "no algorithm: the simulator makes no choice of its own")
	}
	w := ltAlgorithm{scheme: from[0] &^ algorithmMagic, workspace: from[1], problemHash: from[2]}
	copy(w.alignments[:], unsafe.Slice((*uint32)(unsafe.Pointer(&from[3])), 4))
	switch {
	case from[0]&^7 != algorithmMagic:
		return w, decline(BLASInvalidValue, "an algorithm that cublasLtMatmulAlgoGetHeuristic has not returned")
	case w.problemHash != p.hash():
		return w, decline(BLASInvalidValue, "an algorithm that was chosen for another product")
	}
	return w, nil
}

// matmul implements cublasLtMatmul for a validated GEMM, with n bytes of workspace.
func (h *blas) matmul(p *gemmOp, w ltAlgorithm, workspace, n uint64, stream uintptr) error {
	for i, x := range []*matrix{&p.a, &p.b, &p.c, &p.c} {
		if n := uint64(w.alignments[i]); n != 0 && x.addr%n != 0 {
			return decline(BLASInvalidValue, "%s at %#x, which is no multiple of the %d bytes that were preferred", x.name, x.addr, n)
		}
	}
	if x := p.bias; x != nil && x.addr%operandAlignment != 0 {
		return decline(BLASInvalidValue, "%s at %#x, which is no multiple of the %d bytes that the algorithm takes", x.name, x.addr, operandAlignment)
	}
	if n < w.workspace {
		return decline(BLASInvalidValue, "a workspace of %d bytes for an algorithm that takes %d", n, w.workspace)
	}
	own, err := h.checkWorkspace(workspace, n)
	if err != nil {
		return err
	}
	var warning error
	if p.c.typ == host.BF16 && w.scheme&(schemeInPlace|schemeOutput) != 0 {
		warning = &silentError{fmt.Sprintf("reduction scheme %d, by which parts of a sum are rounded to bf16", w.scheme)}
	}
	return h.submit("cublasLtMatmul", stream, p, own, warning)
}
