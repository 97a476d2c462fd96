package device

import (
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"sync"
	"unsafe"
)

// Op is an operation: a pointer to one of this package's structs. The set is
// closed: whoever adds one adds its reference here and all its implementations.
//
// A struct's Tensor fields are its operands; their tag says the access: "r"
// read, "w" written whole, "rw" both, "acc" read too only where the struct's
// Accumulate is true, "scratch" written in any way and of no meaning after.
//
// Operands may not overlap, unless an output's tag allows it: alias:"Gate,Up" names the inputs
// that it may be identical to, and within:"Data" one that it may be a subrange of.
//
// A plan must read every output, except those tagged unread:"ok", which only a backward pass may need.
//
// An operation whose rows are independent can run on a prefix of them. Each operand that has
// such rows names the field that is proportional to their number, as in rows:"N". The tag
// rows:"-" marks an operation that does the same for any number of rows. A causal operation, with
// rows:"SeqLen", can divide the prefix into sequences of any length. An operation without a size
// field has rows:"Len".
type Op interface {
	// Check returns what is wrong with sizes and types, all of it.
	Check() error
	// Cost returns the work that cannot be avoided.
	Cost() Cost
	// Reference computes the operation on memory that the host can see, one
	// goroutine, plainly. It defines the operation.
	Reference()
}

// Cost is an operation's floating-point operations (multiply and add count as
// two, attention as causal) and the bytes that it must at least move.
type Cost struct{ FLOPs, Bytes int64 }

// Access says what an operation does with an operand.
type Access uint8

// The accesses; ReadWrite is both bits.
const (
	Read Access = 1 << iota
	Write
	ReadWrite = Read | Write
)

func (a Access) String() string { return [...]string{"-", "r", "w", "rw"}[a] }

// Operand is a tensor of an operation, by its field's name.
type Operand struct {
	Name   string
	T      *Tensor
	Access Access
	// Scratch says that the operation only keeps something there for itself.
	Scratch bool
	// MayStayUnread is set for an output with the tag unread:"ok".
	MayStayUnread bool
}

// Operands lists the operands that are present, in the order of the struct.
// Writing to an Operand's T changes op. It allocates: for plans, wrappers and
// tests, not for a step.
func Operands(op Op) []Operand { return AppendOperands(nil, op) }

// AppendOperands appends the Operands of op to list, so that a loop can reuse one slice.
func AppendOperands(list []Operand, op Op) []Operand {
	v := reflect.ValueOf(op)
	base, fields := v.UnsafePointer(), fieldsOf(v.Type())
	list = slices.Grow(list, len(fields))
	for i := range fields {
		f := &fields[i]
		access, at := f.access, unsafe.Add(base, f.offset)
		if f.accumulates && *(*bool)(unsafe.Add(base, f.accumulateOffset)) {
			access = ReadWrite
		}
		if !f.slice {
			list = f.appendOperand(list, f.name, (*Tensor)(at), access)
			continue
		}
		tensors := *(*[]Tensor)(at)
		for j := range tensors {
			list = f.appendOperand(list, f.name+"["+strconv.Itoa(j)+"]", &tensors[j], access)
		}
	}
	return list
}

// appendOperand appends t unless it is absent. It sets the fields in place, which is much faster than copying a new Operand.
func (f *field) appendOperand(list []Operand, name string, t *Tensor, access Access) []Operand {
	if t.Type == None {
		return list
	}
	list = append(list, Operand{})
	o := &list[len(list)-1]
	o.Name, o.T, o.Access = name, t, access
	o.Scratch, o.MayStayUnread = f.scratch, f.mayStayUnread
	return list
}

// field describes a Tensor or []Tensor field of an operation's struct.
type field struct {
	offset, accumulateOffset    uintptr
	name                        string
	access                      Access
	slice, scratch, accumulates bool
	mayStayUnread               bool
}

// knownFields caches fieldsOf: planning visits millions of operands.
var knownFields sync.Map // reflect.Type → []field

func fieldsOf(opType reflect.Type) []field {
	if known, ok := knownFields.Load(opType); ok {
		return known.([]field)
	}
	typ := opType.Elem()
	var list []field
	for i := range typ.NumField() {
		f := typ.Field(i)
		if f.Type != reflect.TypeFor[Tensor]() && f.Type != reflect.TypeFor[[]Tensor]() {
			continue
		}
		o := field{offset: f.Offset, name: f.Name, slice: f.Type.Kind() == reflect.Slice, mayStayUnread: f.Tag.Get("unread") == "ok"}
		switch tag := f.Tag.Get("op"); tag {
		case "r":
			o.access = Read
		case "w":
			o.access = Write
		case "scratch":
			o.access, o.scratch = Write, true
		case "rw":
			o.access = ReadWrite
		case "acc":
			flag, _ := typ.FieldByName("Accumulate")
			if flag.Type != reflect.TypeFor[bool]() {
				panic(fmt.Sprintf("device: operand %s.%s needs a bool field Accumulate", typ.Name(), f.Name))
			}
			o.access, o.accumulates, o.accumulateOffset = Write, true, flag.Offset
		default:
			panic(fmt.Sprintf("device: operand %s.%s has no access tag", typ.Name(), f.Name))
		}
		list = append(list, o)
	}
	knownFields.Store(opType, list)
	return list
}

// Name returns the operation's name, such as "MatMul".
func Name(op Op) string { return reflect.TypeOf(op).Elem().Name() }

// Clone returns a copy of op whose operands may be changed.
func Clone(op Op) Op {
	c := reflect.New(reflect.TypeOf(op).Elem())
	c.Elem().Set(reflect.ValueOf(op).Elem())
	for i := range c.Elem().NumField() {
		if f := c.Elem().Field(i); f.Kind() == reflect.Slice {
			s := reflect.MakeSlice(f.Type(), f.Len(), f.Len())
			reflect.Copy(s, f)
			f.Set(s)
		}
	}
	return c.Interface().(Op)
}

// checker collects what is wrong with an operation.
type checker struct {
	op   Op
	errs []error
}

func check(op Op) *checker { return &checker{op: op} }

func (c *checker) failf(format string, args ...any) {
	c.errs = append(c.errs, fmt.Errorf("%s: "+format, append([]any{Name(c.op)}, args...)...))
}

// tensor requires n elements of one of the types; an absent operand passes
// where optional. A type that comes from a missing operand (None) says nothing.
func (c *checker) tensor(name string, t Tensor, optional bool, n int, types ...DType) {
	if t.Absent() {
		if !optional {
			c.failf("%s is missing", name)
		}
		return
	}
	if t.Len != int64(n) {
		c.failf("%s has %d elements, want %d", name, t.Len, n)
	}
	var allowed []DType
	for _, typ := range types {
		if typ == None || typ == t.Type {
			return
		}
		if !slices.Contains(allowed, typ) {
			allowed = append(allowed, typ)
		}
	}
	c.failf("%s is %s, want one of %v", name, t.Type, allowed)
}

// positive requires sizes of at least one.
func (c *checker) positive(name string, n int) {
	if n < 1 {
		c.failf("%s is %d, want at least 1", name, n)
	}
}

// wide returns what statistics, tables and scales beside operands of typ may
// be: fp32, or float64 where the operands are.
func wide(typ DType) []DType {
	if typ == F64 {
		return []DType{F32, F64}
	}
	return []DType{F32}
}

func (c *checker) err() error { return errors.Join(c.errs...) }

// bytesOf sums the sizes of tensors.
func bytesOf(ts ...Tensor) (n int64) {
	for _, t := range ts {
		n += t.Bytes()
	}
	return n
}

// Format returns one line that says what op is: its name, its numbers (those
// that are not zero) and its operands, with type and length and, where they
// have one, the buffer. The same op gives the same line.
func Format(op Op) string {
	var s strings.Builder
	s.WriteString(Name(op))
	v := reflect.ValueOf(op).Elem()
	for i := range v.NumField() {
		switch f := v.Field(i); f.Kind() {
		case reflect.Struct, reflect.Slice: // operands
		case reflect.Bool:
			if f.Bool() {
				fmt.Fprintf(&s, " %s", v.Type().Field(i).Name)
			}
		default:
			if !f.IsZero() {
				fmt.Fprintf(&s, " %s=%v", v.Type().Field(i).Name, f)
			}
		}
	}
	for i, o := range Operands(op) {
		sep := ", "
		if i == 0 {
			sep = ": "
		}
		fmt.Fprintf(&s, "%s%s %s[%d]", sep, o.Name, o.T.Type, o.T.Len)
		if o.T.Buf != 0 {
			fmt.Fprintf(&s, "@%d+%d", o.T.Buf, o.T.Off)
		}
	}
	return s.String()
}

// registered holds an empty operation of every kind, sorted by name.
var registered []Op

// register adds operations to Ops. The file that declares them calls it from init.
func register(ops ...Op) {
	registered = append(registered, ops...)
	slices.SortFunc(registered, func(a, b Op) int { return strings.Compare(Name(a), Name(b)) })
}

// Ops returns a new, empty operation of every kind, sorted by name.
func Ops() []Op {
	ops := make([]Op, len(registered))
	for i, op := range registered {
		ops[i] = reflect.New(reflect.TypeOf(op).Elem()).Interface().(Op)
	}
	return ops
}
