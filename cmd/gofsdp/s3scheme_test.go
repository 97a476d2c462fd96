package main

import (
	"testing"

	"github.com/alecthomas/kong"
)

func TestS3SchemeOfPromptIsKept(t *testing.T) {
	var c commands
	parser := kong.Must(&c)
	command, err := parser.Parse([]string{"generate", "s3a://b/m", "-p", "s3a://b/p", "--input", "s3n://b/i"})
	if err != nil {
		t.Fatal(err)
	}
	normalizeS3URLs(command)
	if g := c.Generate; g.Model != "s3://b/m" || g.Input[0] != "s3://b/i" || g.Prompt[0] != "s3a://b/p" {
		t.Errorf("got the model %s, the input %s and the prompt %s", g.Model, g.Input, g.Prompt)
	}
}
