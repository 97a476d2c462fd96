// Package peers embeds the PyTorch baseline as [Scripts], which gofsdp bench cluster uploads to Ray.
package peers

import "embed"

// Scripts holds cluster.py and the modules that it imports.
//
//go:embed cluster.py fsdp2.py ranks.py tuned.py
var Scripts embed.FS
