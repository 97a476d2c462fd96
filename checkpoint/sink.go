package checkpoint

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"os"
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

func (s sink) writeJSON(name string, fields any) error {
	return s.write(name, func(out io.Writer) error {
		e := json.NewEncoder(out)
		e.SetEscapeHTML(false) // <|endoftext|> stays readable
		e.SetIndent("", "  ")
		return e.Encode(fields)
	})
}

// copyFile copies a regular file, through links: the Hub's cache has links.
func (s sink) copyFile(name, from string) error {
	info, err := os.Stat(from)
	if err != nil {
		return err
	}
	if !info.Mode().IsRegular() {
		return fmt.Errorf("%s: not a regular file", from)
	}
	in, err := os.Open(from)
	if err != nil {
		return err
	}
	defer in.Close()
	return s.write(name, func(out io.Writer) error {
		_, err := io.Copy(out, in)
		return err
	})
}

func (s sink) writeBytes(name string, content []byte) error {
	return s.write(name, func(out io.Writer) error {
		_, err := out.Write(content)
		return err
	})
}
