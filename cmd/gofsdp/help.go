package main

import "github.com/alecthomas/kong"

// description begins the help.
const description = `Train Qwen and Llama models with fully sharded data parallelism (FSDP).
To fine-tune a model and talk to it:

	gofsdp init run.yaml --model MODEL --data chats.jsonl
	gofsdp train run.yaml
	gofsdp generate runs/run-0001/model --chat

The manual is docs/README.md, in the release archive and at https://github.com/gofsdp/gofsdp.`

// helpGroups gives the heading of each group tag, in the help and in docs/reference/commands.md.
var helpGroups = kong.Groups{
	// Commands.
	"start":      "First steps:",
	"prepare":    "Preparing a run:",
	"results":    "Results:",
	"kubernetes": "Kubernetes:",
	"ray":        "Existing Ray clusters:",
	"diagnose":   "Diagnostics:",
	"bench":      "Benchmarks:",
	"other":      "Other commands:",
	"internal":   "Internal commands:",

	// Flags.
	"inference": "Model and rows:",
	"measure":   "What to measure (by default, the loss):",
	"task":      "With --task:",
	"episodes":  "Tools and rewards:",
	"server":    "Checking a server:",
	"ranks":     "Several devices:",
	"config":    "Config overrides:",
	"cluster":   "Job and cluster:",
	"upload":    "Binary and inputs:",
	"failures":  "Failures:",
	"container": "Image and environment:",
	"security":  "Security:",
	"storage":   "Results and cleanup:",
	"resources": "Resources and scheduling:",
}
