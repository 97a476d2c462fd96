package jinja

import (
	"errors"
	"fmt"
)

// Limits of one template and of one rendering. Every operation charges the work
// that it does, and the memory that it allocates, to the rendering.
const (
	maxSource        = 256 << 10
	maxSourceNesting = 250
	maxNesting       = 100  // of values
	maxCallDepth     = 2000 // expressions and blocks in evaluation, including those of macros
	maxSteps         = 50_000_000
	maxBytes         = 256 << 20 // allocated in total, whether or not still in use
	maxRange         = 100_000   // as in Jinja2's sandbox

	bytesPerStep = 16 // of a string that is searched or compared
	itemBytes    = 32 // a list's slot and a boxed string or number
	entryBytes   = 160
)

// ErrLimit is returned when a rendering exceeds the work limits.
var ErrLimit = fmt.Errorf("the template exceeds the limit of %d million steps, %d MiB or %d nested calls per row; simplify it",
	maxSteps/1_000_000, maxBytes>>20, maxCallDepth)

var (
	errMissing = errors.New("is missing or null")
	errNesting = fmt.Errorf("a value exceeds the limit of %d levels of nesting", maxNesting)
)

// refusal is the error for a template that Jinja2 may render but we do not.
type refusal struct{ error }

// IsFatal reports whether a rendering failed because of the template, so that
// skipping the row is no remedy.
func IsFatal(err error) bool {
	_, refused := errors.AsType[refusal](err)
	return refused || errors.Is(err, ErrLimit)
}

// failure is the value of the panic that ends a compilation or a rendering.
type failure struct{ error }

// fail is the failure for values on which Jinja2 raises an exception too.
func fail(format string, args ...any) failure { return failure{fmt.Errorf(format, args...)} }

func refuse(format string, args ...any) failure {
	return failure{refusal{fmt.Errorf(format, args...)}}
}

func unsupported(format string, args ...any) failure {
	return refuse("%s is not supported; docs/reference/templates.md lists what is", fmt.Sprintf(format, args...))
}

// rendering is the state of one call of Render.
type rendering struct {
	vars    map[string]Value
	trace   func(Value) string
	mutable bool
	out     []string
	line    int
	spare   *call // of a builtin that has returned, for the next one

	steps, bytes, depth int
}

func (r *rendering) step(n int) {
	if r.steps += n; r.steps > maxSteps {
		panic(failure{ErrLimit})
	}
}

// scan charges for reading s.
func (r *rendering) scan(s string) { r.step(1 + len(s)/bytesPerStep) }

// search charges for the worst case of looking for sub in s.
func (r *rendering) search(s, sub string) {
	r.step(1 + len(s)/bytesPerStep + max(len(s)-len(sub), 0)*len(sub)/8192)
}

// alloc charges for count objects of size bytes each.
func (r *rendering) alloc(count, size int) {
	if size > 0 && count > (maxBytes-r.bytes)/size {
		panic(failure{ErrLimit})
	}
	r.bytes += max(count, 0) * size
}

// descend is undone by decrementing depth.
func (r *rendering) descend() {
	r.steps++
	if r.depth++; r.depth > maxCallDepth || r.steps > maxSteps {
		panic(failure{ErrLimit})
	}
}

func (r *rendering) write(s string) {
	if s != "" {
		r.alloc(1, len(s)+itemBytes)
		if r.out == nil {
			r.out = make([]string, 0, 16)
		}
		r.out = append(r.out, s)
	}
}

func checkNesting(depth int) {
	if depth > maxNesting {
		panic(refuse("%w", errNesting))
	}
}
