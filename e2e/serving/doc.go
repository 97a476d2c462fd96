// Package serving tests a run's serving.md and eval --server on real Ollama and llama-server.
// Run it with make e2e-serving.
package serving
