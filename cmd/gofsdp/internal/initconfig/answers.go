package initconfig

import (
	"github.com/gofsdp/gofsdp/data"
	"github.com/gofsdp/gofsdp/internal/base/text"
)

const emptyAnswersKey = "data.empty_answers"

// emptyAnswers returns the value with which init first reads the rows. GRPO imitates no answer, so it keeps the default.
func (c *Config) emptyAnswers() string {
	if c.fixed[emptyAnswersKey] || c.cfg.Train.Generates() {
		return c.cfg.Data.EmptyAnswers
	}
	return "skip"
}

// chooseEmptyAnswers writes that value if d has such rows, or if the rows that were not read may have some.
func (c *Config) chooseEmptyAnswers(r *reader, d *data.Data, s survey) {
	const keep = "train keeps them, if an empty reply is meant"
	if s.scale.Sampled() && !s.pairs && !d.Train.IsPlainText() {
		c.set(emptyAnswersKey, "skip", "only a sample was read, and other rows may lack their answers; %s", keep)
	} else if n := d.Stats.EmptyAnswers; n > 0 {
		c.set(emptyAnswersKey, "skip", "leaves out the missing answers of %s; %s", text.Count(n, "row"), keep)
	}
	r.settings.EmptyAnswers = c.cfg.Data.EmptyAnswers
}
