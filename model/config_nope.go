package model

import (
	"fmt"
	"strings"
)

// rotates reports whether a layer's attention applies RoPE.
func (c Config) rotates(layer int) bool {
	return c.RopePattern == "" || c.RopePattern[layer%len(c.RopePattern)] == 'R'
}

// readRopePattern reads no_rope_layers, in which, despite its name, 1 marks a layer with RoPE.
// As in transformers, the list overrides no_rope_layer_interval and may have surplus entries.
func readRopePattern(f *fields, c *Config) {
	interval := f.integer("no_rope_layer_interval", 4)
	var flags []int
	listed := f.take("no_rope_layers", "a list of integers", &flags)
	if listed && len(flags) < c.Layers {
		f.wrong("no_rope_layers", "has %d entries for num_hidden_layers %d", len(flags), c.Layers)
		return
	}
	if !listed && interval < 2 {
		f.wrong("no_rope_layer_interval", "%d is not 2 or more", interval)
		return
	}
	var pattern []byte
	for l := range min(c.Layers, mostLayers) {
		if listed && flags[l] == 0 || !listed && (l+1)%interval == 0 {
			pattern = append(pattern, 'N')
		} else {
			pattern = append(pattern, 'R')
		}
	}
	if period := shortestPeriod(string(pattern)); period != "R" {
		c.RopePattern = period
	}
}

// checkRopePattern lists what is inconsistent in RopePattern.
func (c Config) checkRopePattern(of family) []mistake {
	switch first := strings.IndexByte(c.RopePattern, 'R'); {
	case c.RopePattern == "":
	case !of.nope:
		return []mistake{{"model_type", fmt.Sprintf("a %s has no attention without RoPE", c.Family)}}
	case strings.Trim(c.RopePattern, "RN") != "":
		return []mistake{{"no_rope_layers", fmt.Sprintf("the pattern %q must consist of R and N", c.RopePattern)}}
	case first < 0 || first >= c.Layers:
		return []mistake{{"no_rope_layers", fmt.Sprintf("none of the %d layers has RoPE, and at least one must", c.Layers)}}
	}
	return nil
}

// noRopeInterval returns the no_rope_layer_interval that gives RopePattern, or 0 if the pattern is irregular or empty.
func (c Config) noRopeInterval() int {
	if strings.TrimLeft(c.RopePattern, "R") != "N" {
		return 0
	}
	return len(c.RopePattern)
}

// ropeFlags returns the value of no_rope_layers.
func (c Config) ropeFlags() []int {
	flags := make([]int, c.Layers)
	for l := range flags {
		if c.rotates(l) {
			flags[l] = 1
		}
	}
	return flags
}
