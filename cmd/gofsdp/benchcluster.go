package main

import (
	"os"

	"github.com/gofsdp/gofsdp/bench/cluster"
)

type benchClusterCommand struct {
	rayAddress
	Nodes  *int     `placeholder:"N" help:"Number of worker nodes (default: 2)."`
	Ranks  *int     `placeholder:"N" help:"Number of ranks on all nodes together, one per GPU (default: 8)."`
	Set    []string `sep:"none" placeholder:"KEY=VALUE" help:"Override a key of the workload, such as data.sequence_length=2048. Repeatable."`
	Rounds int      `default:"3" help:"Runs of each program on each network."`
	Python string   `default:"python3" help:"Interpreter on the workers that has torch and transformers."`
	Binary string   `placeholder:"FILE" help:"linux/amd64 build of gofsdp to run on the cluster (default: this program, or else gofsdp-linux-amd64 beside it)."`
	Env    []string `sep:"none" placeholder:"NAME=VALUE" help:"Environment variable for all processes; may be repeated. Every dashboard user can read it."`
	Out    string   `default:"runs/bench-cluster" help:"Local directory for hardware.json and results.json."`
}

// Run benchmarks a Ray cluster.
func (c *benchClusterCommand) Run(a *app) error {
	spec := cluster.Spec{Set: c.Set, Rounds: c.Rounds, Python: c.Python}
	for _, flag := range (spread{Nodes: c.Nodes, Ranks: c.Ranks}).assignments() {
		spec.Set = append(spec.Set, flag.text)
	}
	return cluster.Run(a.ctx, cluster.Options{Spec: spec, Address: c.Address, Binary: c.Binary, Env: c.Env, Dir: c.Out}, a.out)
}

type benchClusterProcessCommand struct {
	Role string `arg:"" enum:"driver,agent,rank" help:"driver, agent or rank."`
}

// Run runs one of the benchmark's processes on the cluster.
func (c *benchClusterProcessCommand) Run(a *app) error {
	code, err := cluster.RunRole(a.ctx, c.Role, a.out)
	if err == nil {
		os.Exit(code)
	}
	return err
}
