package grpo

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/rl/episode"
	"github.com/gofsdp/gofsdp/internal/rl/reward"
)

// loggedPrefix keeps the names that reward functions pass to log_metric apart from all other metrics.
const loggedPrefix = "logged/"

// IsLoggedMetric reports whether a metric, with or without "eval_", is from log_metric.
func IsLoggedMetric(name string) bool {
	return strings.HasPrefix(strings.TrimPrefix(name, "eval_"), loggedPrefix)
}

// encodeLogged returns l as numbers that Engine.Sum passes on exactly, each with four bytes of JSON. It is empty if l is.
func encodeLogged(l reward.Logged) (words []float64) {
	if len(l) == 0 {
		return nil
	}
	encoded, _ := json.Marshal(l) // its numbers are finite
	for word := range slices.Chunk(encoded, 4) {
		words = append(words, float64(binary.LittleEndian.Uint32(append(word, "   "...))))
	}
	return words
}

// gatherLogged returns what all ranks have logged. own is from encodeLogged, and
// sizes has its length on each rank. It is collective, and communicates only if a rank has logged anything.
func gatherLogged(e *fsdp.Engine, own, sizes []float64) (reward.Logged, error) {
	words := make([]float64, int(total(sizes)))
	copy(words[int(total(sizes[:e.Plan.Rank])):], own)
	if err := e.Sum(words); err != nil {
		return nil, err
	}
	var encoded []byte
	for _, word := range words {
		encoded = binary.LittleEndian.AppendUint32(encoded, uint32(word))
	}
	all := reward.Logged{}
	for decoder := json.NewDecoder(bytes.NewReader(encoded)); decoder.More(); {
		var ofRank reward.Logged
		if err := decoder.Decode(&ofRank); err != nil {
			return nil, err
		}
		all.Add(ofRank)
	}
	return all, nil
}

// ownPrefix begins the names of our own metrics among the logged ones. Those from log_metric have no slash.
const ownPrefix = "episodes/"

// takeLogged returns what this rank's rewards have logged, with the totals of its latest episodes.
func (g *Grader) takeLogged(episodes []episode.Episode) reward.Logged {
	all := reward.Logged{}
	all.Add(g.functions.Logged())
	all.Add(g.episodes.Totals)
	clear(g.episodes.Totals)
	for _, e := range episodes {
		for _, c := range e.ModelCalls {
			if c.Score != nil && c.IsTrained() {
				all.Add(reward.Logged{ScoredMeanMetric: {Sum: *c.Score.Reward, Count: 1}})
			}
		}
	}
	return all
}

// loggedMetrics returns the means of what was logged, except for episode.IdleMetric, which only steps report.
func loggedMetrics(logged reward.Logged) record.Metrics {
	m := record.Metrics{}
	for name, v := range logged {
		if !strings.HasPrefix(name, ownPrefix) {
			name = loggedPrefix + name
		}
		if name != episode.IdleMetric {
			m[name] = v.Sum / v.Count
		}
	}
	return m
}
