package config

// MarshalSources is Marshal with the source of each value that is not the default behind it.
func (b *Binding) MarshalSources() []byte {
	notes := map[string]Note{}
	for key, source := range b.Sources() {
		if source != (Source{}) {
			notes[key] = Note{Comment: source.String()}
		}
	}
	return b.MarshalNotes(notes)
}
