// Module witness is for tests: what it asks of others, the product does not (doc.go says why).
module github.com/gofsdp/gofsdp/cuda/witness

go 1.27.0

require (
	github.com/gofsdp/gofsdp v0.0.0
	gorgonia.org/cu v0.9.6
)

require (
	github.com/google/uuid v1.6.0 // indirect
	github.com/pkg/errors v0.9.1 // indirect
	golang.org/x/sys v0.51.0 // indirect
)

replace github.com/gofsdp/gofsdp => ../..
