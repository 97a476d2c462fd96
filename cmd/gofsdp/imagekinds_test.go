package main

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/rogpeppe/go-internal/testscript"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/data/chat"
	"github.com/gofsdp/gofsdp/internal/data/pack"
	"github.com/gofsdp/gofsdp/internal/data/pixels"
	"github.com/gofsdp/gofsdp/internal/data/tokenizer"
	"github.com/gofsdp/gofsdp/internal/train"
	"github.com/gofsdp/gofsdp/model"
)

// trainedInput is what training gives the model for a row with one image, in the terms of transformers.
type trainedInput struct {
	IDs     []int32
	Grid    [3]int
	Patches []float32
}

// writeTrainedInputs implements "trained-inputs CONFIG". It opens the data as a run does, and writes trained.json,
// which has the trainedInput of each image by the file's SHA-256.
func writeTrainedInputs(ts *testscript.TestScript, neg bool, args []string) {
	checkUsage(ts, neg, args, 1, "trained-inputs CONFIG")
	var cfg config.Config
	config.Bind(&cfg).LoadFile(ts.MkAbs(args[0])) // train has checked it
	cfg.Data.Path, cfg.Data.CacheDir = []string{ts.MkAbs(cfg.Data.Path[0])}, ts.MkAbs("cache")
	source, err := model.Resolve(ts.MkAbs(cfg.Model))
	ts.Check(err)
	tok, err := tokenizer.Load(filepath.Join(source.Dir, "tokenizer.json"))
	ts.Check(err)
	d, err := train.Work{Train: cfg.Train, Data: cfg.Data}.OpenData(context.Background(), source.Config, tok, nil)
	ts.Check(err)
	defer d.Close()
	format, err := d.Images.Format()
	ts.Check(err)
	inputs, pad := map[string]trainedInput{}, tok.Encode(nil, chat.ImagePad)[0]
	for doc := range int32(d.File.Documents) {
		var in trainedInput
		var hash string
		for i := range d.File.Length(doc) {
			id := d.File.Token(doc, i) &^ pack.NoLoss
			m, isImage := d.Images.Find(id)
			if isImage && id == m.FirstID {
				hash, in.Grid = fmt.Sprintf("%x", m.Hash), [3]int{1, m.Rows * format.MergeSize, m.Columns * format.MergeSize}
				in.Patches = make([]float32, in.Grid[1]*in.Grid[2]*3*format.TemporalPatchSize*format.PatchSize*format.PatchSize)
				ts.Check(d.Images.Patches(id, in.Patches))
			}
			if isImage {
				id = pad
			}
			in.IDs = append(in.IDs, id)
		}
		inputs[hash] = in
	}
	content, err := json.Marshal(inputs)
	ts.Check(err)
	ts.Check(os.WriteFile(ts.MkAbs("trained.json"), content, 0o666))
}

// wantRefusedImages implements "refused-images DIR": each file is known as an image, and its error has a command that converts it.
func wantRefusedImages(ts *testscript.TestScript, neg bool, args []string) {
	checkUsage(ts, neg, args, 1, "refused-images DIR")
	files, err := os.ReadDir(ts.MkAbs(args[0]))
	ts.Check(err)
	for _, f := range files {
		path := filepath.Join(ts.MkAbs(args[0]), f.Name())
		if err := pixels.Verify([]byte(ts.ReadFile(path))); !strings.Contains(fmt.Sprint(err), ": magick ") || !pixels.IsImageFile(path) {
			ts.Fatalf("%s: got %v, want an image that must be converted", f.Name(), err)
		}
	}
}
