package main

import (
	"context"
	"io/fs"
	"os"
	"strings"
	"testing"

	"github.com/rogpeppe/go-internal/testscript"

	"github.com/gofsdp/gofsdp/internal/storage/store"
	"github.com/gofsdp/gofsdp/internal/storage/store/s3test"
)

func TestS3Commands(t *testing.T) {
	s3test.Start(t)
	runScripts(t, "testdata/s3")
}

// s3Command implements "s3 connect", "s3 put PATH URI" and "s3 get URI FILE".
func s3Command(ts *testscript.TestScript, neg bool, args []string) {
	checkUsage(ts, neg, args, 1, "s3 connect|put|get")
	ctx := context.Background()
	switch args[0] {
	case "connect":
		for _, v := range os.Environ() {
			if name, value, _ := strings.Cut(v, "="); strings.HasPrefix(name, "AWS_") {
				ts.Setenv(name, value)
			}
		}
	case "put":
		ts.Check(fs.WalkDir(os.DirFS(ts.MkAbs(".")), args[1], func(name string, e fs.DirEntry, err error) error {
			if err != nil || e.IsDir() {
				return err
			}
			return store.WriteFile(ctx, args[2]+strings.TrimPrefix(name, args[1]), []byte(ts.ReadFile(name)))
		}))
	default:
		content, err := store.ReadFile(ctx, args[1])
		ts.Check(err)
		ts.Check(os.WriteFile(ts.MkAbs(args[2]), content, 0o666))
	}
}
