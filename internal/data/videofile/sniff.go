package videofile

import (
	"bytes"
	"os"
)

// IsVideoFile reports whether a regular file starts like a video, in a format that is read or must be converted.
// A GIF does not count, and a HEIF image does, so test for images first.
func IsVideoFile(path string) bool {
	const programStream, asf = "\x00\x00\x01\xba", "\x30\x26\xb2\x75"
	f, err := os.Open(path)
	if err != nil {
		return false
	}
	defer f.Close()
	head := make([]byte, 512)
	_, _ = f.ReadAt(head, 0) // a file may be shorter
	hasAt := func(offset int, magic string) bool { return bytes.HasPrefix(head[offset:], []byte(magic)) }
	return hasAt(4, "ftyp") && !hasAt(8, "M4A") || hasAt(4, "moov") || hasAt(0, "\x1a\x45\xdf\xa3") || hasAt(0, "RIFF") && hasAt(8, "AVI") ||
		hasAt(0, "FLV\x01") || hasAt(0, programStream) || hasAt(0, asf) || isTransportStream(head)
}

// CheckFormat returns why the container of a regular file cannot be read, with the fix, or nil.
func CheckFormat(path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	info, err := f.Stat()
	if err == nil {
		_, err = checkContainer(f, info.Size())
	}
	return err
}
