package hf

import (
	"bytes"
	"cmp"
	"encoding/json"
	"io"
)

// sink creates the files of an export.
type sink func(name string) (io.WriteCloser, error)

func (s sink) write(name string, fill func(io.Writer) error) (err error) {
	w, err := s(name)
	if err != nil {
		return err
	}
	defer func() { err = cmp.Or(err, w.Close()) }()
	return fill(w)
}

func (s sink) writeBytes(name string, content []byte) error {
	return s.write(name, func(out io.Writer) error {
		_, err := out.Write(content)
		return err
	})
}

// encodeJSON formats a value that can always be encoded, as transformers formats it.
func encodeJSON(value any) []byte {
	var out bytes.Buffer
	e := json.NewEncoder(&out)
	e.SetEscapeHTML(false) // <|endoftext|> stays readable
	e.SetIndent("", "  ")
	if err := e.Encode(value); err != nil {
		panic(err)
	}
	return out.Bytes()
}
