package initconfig

import (
	"github.com/gofsdp/gofsdp/data"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/dataformat/sample"
)

// withMargin lengthens the longest ordinary row of a sample by a quarter, for the rows that were not read.
func withMargin(tokens int, scale sample.Scale) int {
	if scale.Sampled() {
		return tokens + (tokens+3)/4
	}
	return tokens
}

// scaleUp makes the survey of a sample one of all data.
func (s *survey) scaleUp(d *data.Data, scale sample.Scale, maxPositions int) {
	s.scale = scale
	s.documents = sample.Total(scale, s.documents-d.HeldOut.Documents(), d.HeldOut.Documents())
	s.tokens = sample.Total(scale, s.tokens-d.HeldOut.Tokens(), d.HeldOut.Tokens())
	if !s.examples && d.Stats.TextRows == 0 {
		s.tokensPerDocument = float64(s.tokens) / float64(s.documents)
	}
	if s.examples {
		s.needed = withMargin(s.needed, scale)
		s.length = min(roundUp(s.needed, lengthUnit), maxPositions, maxLength)
		s.minLength = s.length
	}
}

func describePrompts(d *data.Data, scale sample.Scale) string {
	if scale.Sampled() {
		return "about " + text.Count(sample.Total(scale, len(d.Prompts.Train), len(d.Prompts.HeldOut)), "prompt")
	}
	return text.Count(d.Stats.Documents, "prompt")
}

// skipUnseenBadRows keeps a bad row outside the sample from ending the job on its GPUs.
func (c *Config) skipUnseenBadRows(s survey) {
	if hasRows := s.tokensPerDocument == 0; c.volume.Sampled && hasRows {
		c.set("data.bad_rows", "skip", "only a sample was checked; the run and its report count the skipped rows")
	}
}

// noteSample says what it means that only a sample was read.
func (c *Config) noteSample(s survey) {
	if !c.volume.Sampled {
		return
	}
	c.summary += " (estimated)"
	note := "the data is large, so only a sample of its rows was read and checked, and all counts are estimates; "
	if !c.fixed["data.sequence_length"] && (s.examples || c.cfg.Train.Generates()) {
		note += "data.sequence_length has a margin of up to 25% for longer rows; "
	}
	c.notes = append(c.notes, note+"the run counts exactly, and warns of any example that it cuts")
}
