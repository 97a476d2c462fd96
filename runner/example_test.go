package runner_test

import (
	"context"
	"fmt"
	"log"
	"os"
	"path/filepath"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/runner"
)

// This example trains the built-in model on two ranks. They are processes of the
// calling program, so its main function must start with:
//
//	if len(os.Args) > 1 {
//		switch os.Args[1] {
//		case "agent":
//			os.Exit(runner.Agent(ctx, []string{os.Args[0], "rank"}))
//		case "rank":
//			os.Exit(runner.Rank(ctx))
//		}
//	}
func ExampleTrain() {
	storage, err := os.MkdirTemp("", "runs")
	if err != nil {
		log.Fatal(err)
	}
	defer os.RemoveAll(storage)

	var cfg config.Config
	config.Bind(&cfg) // fills in the defaults
	cfg.Model = "tiny"
	cfg.Data.Path, cfg.Data.SequenceLength = []string{"random"}, 8
	cfg.Train.Steps, cfg.Train.Batch = 2, 2
	cfg.Scaling.Device, cfg.Scaling.Workers = "cpu", 2
	cfg.Run.StoragePath = storage

	result, err := runner.Train(context.Background(), cfg, runner.Options{})
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(filepath.Base(result.Dir), result.Record.Outcome.State, result.Record.Figures.Tokens, "tokens")
	// Output: run-0001 succeeded 32 tokens
}
