package fsdp_test

import (
	"fmt"
	"log"
	"sync"
	"time"

	"github.com/gofsdp/gofsdp/collective"
	"github.com/gofsdp/gofsdp/cpu"
	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/model"
)

const (
	ranks, seqLen = 2, 4

	configJSON = `{"model_type": "qwen2", "vocab_size": 16, "hidden_size": 32, "intermediate_size": 64,
		"num_hidden_layers": 2, "num_attention_heads": 2, "num_key_value_heads": 1}`
)

// Two ranks in one process shard a small model, and teach it to count.
func ExampleEngine() {
	gather, reduce := collective.NewGroup(ranks, time.Minute), collective.NewGroup(ranks, time.Minute)
	var group sync.WaitGroup
	for rank := range ranks {
		var comms fsdp.Comms
		comms.Gather[fsdp.Within] = gather[rank]
		comms.Reduce[fsdp.Within] = reduce[rank]
		group.Go(func() { trainRank(rank, comms) })
	}
	group.Wait()
	// Output:
	// step 1: loss 2.8
	// step 2: loss 2.3
	// step 3: loss 2.0
}

func trainRank(rank int, comms fsdp.Comms) {
	cfg, err := model.ParseConfig([]byte(configJSON), "config.json")
	exitOnError(err)

	// The plan lists every buffer and operation. It touches no device.
	plan, err := fsdp.NewPlan(fsdp.Options{
		Model: cfg, Type: device.F32, Train: true, Seqs: 1, SeqLen: seqLen,
		Strategy: fsdp.FullShard, Mesh: fsdp.Mesh{Within: ranks}, Rank: rank,
		Optimizer: fsdp.Optimizer{Beta1: 0.9, Beta2: 0.95, Eps: 1e-8},
	})
	exitOnError(err)

	// The engine allocates the memory, and binds the operations to it.
	dev, err := cpu.New(cpu.Options{Threads: 1})
	exitOnError(err)
	defer dev.Close()
	engine, err := fsdp.NewEngine(plan, dev, comms)
	exitOnError(err)

	// Each rank writes only its shard of the weights.
	for _, p := range cfg.Params() {
		first, n := engine.Owned(p.Name)
		shard := make([]float32, n)
		cfg.InitParam(shard, p, 1, first)
		exitOnError(engine.WriteOwned(p.Name, first, shard))
	}
	exitOnError(engine.Refresh())

	tokens := []int32{0, 1, 2, 3, 4, 5, 6, 7, 8}[rank*seqLen:]
	batch := fsdp.Batch{IDs: tokens[:seqLen], Targets: tokens[1 : seqLen+1], Start: make([]int32, seqLen), Pos: []int32{0, 1, 2, 3}}
	const targets = ranks * seqLen
	for step := 1; step <= 3; step++ {
		exitOnError(engine.MicroBatch(batch, 1.0/targets, true))
		var loss float64
		for _, rowLoss := range engine.Losses() {
			loss += float64(rowLoss)
		}
		total, err := engine.Agree(loss, false) // finishes the gradients' reduction, and sums the loss
		exitOnError(err)
		exitOnError(engine.Update(fsdp.Hyper{LR: 0.01, GradScale: 1, Step: step}))
		if rank == 0 {
			fmt.Printf("step %d: loss %.1f\n", step, total.Loss/targets)
		}
	}
}

func exitOnError(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
