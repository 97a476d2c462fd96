package initconfig

// skipUnseenBadRows keeps a bad row outside the sample from ending the job on its GPUs.
func (c *Config) skipUnseenBadRows() {
	if c.Volume.Sampled && !c.CountsTokens() {
		c.set("data.bad_rows", "skip", "only a sample was checked; the run and its report count the skipped rows")
	}
}

// noteSample says what it means that only a sample was read.
func (c *Config) noteSample() {
	if !c.Volume.Sampled {
		return
	}
	c.Summary += " (estimated)"
	note := "the data is large, so only a sample of its rows was read and checked, and all counts are estimates; "
	if !c.fixed["data.sequence_length"] && (c.HasExamples() || c.cfg.Train.Generates()) {
		note += "data.sequence_length has a margin of up to 25% for longer rows; "
	}
	c.Notes = append(c.Notes, note+"the run counts exactly, also any example that does not fit")
}
