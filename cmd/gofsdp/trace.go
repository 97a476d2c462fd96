package main

import (
	"fmt"

	"github.com/alecthomas/kong"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
	"github.com/gofsdp/gofsdp/internal/train"
)

// traceFlag stands for run.trace. Its value may be left out.
type traceFlag string

// steps is what looks like a value of the flag where one may follow.
var steps = lazyregexp.New(`^[0-9][0-9-]*$`)

// Decode implements kong.MapperValue.
func (f *traceFlag) Decode(ctx *kong.DecodeContext) error {
	next := ctx.Scan.Peek()
	if next.Type != kong.FlagValueToken && !(next.Type == kong.UntypedToken && steps.MatchString(next.String())) {
		*f = traceFlag(train.DefaultWindow.String())
		return nil
	}
	if *f = traceFlag(ctx.Scan.Pop().String()); *f == "" {
		return fmt.Errorf("no steps given; use --trace alone for %v", train.DefaultWindow)
	}
	return nil
}

// assignments returns what the flag sets.
func (f traceFlag) assignments() []assignment {
	if f == "" {
		return nil
	}
	return []assignment{{"--trace", "run.trace=" + string(f)}}
}
