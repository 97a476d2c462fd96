package runner

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"unicode/utf8"

	"github.com/gofsdp/gofsdp/launcher"
)

// Control messages have size limits, but values grow with the files, the rows and the ranks. So
// exchanges and events travel in parts, and ranks request what is too large for their start message.
const (
	// maxRoundBytes bounds the parts of all ranks in one round of an exchange.
	maxRoundBytes = 16 << 20
	maxEventPart  = 1 << 20
)

// The kinds of a rank's reports. An event is any number of parts, and then its end.
const (
	eventPart = "event part"
	eventEnd  = "event"
)

// exchangeInParts is Exchange for values of any size. The first byte of each part says whether more follow.
func exchangeInParts(r *rank, key string, value []byte) ([][]byte, error) {
	size := min(launcher.MaxValue, maxRoundBytes/r.start.World) - 1
	values := make([][]byte, r.start.World)
	for more := true; more; {
		n := min(len(value), size)
		part := append([]byte{0}, value[:n]...)
		value = value[n:]
		if len(value) > 0 {
			part[0] = 1
		}
		parts, err := r.Exchange(r.session.Context(), key, part)
		if err != nil {
			return nil, err
		}
		more = false
		for i, part := range parts {
			rest, continues := bytes.CutPrefix(part, []byte{1})
			if !continues {
				rest = bytes.TrimPrefix(part, []byte{0})
			}
			values[i] = append(values[i], rest...)
			more = more || continues
		}
	}
	return values, nil
}

// reporting keeps the parts of this process's events from interleaving.
var reporting sync.Mutex

// reportInParts sends an event's JSON. Each part is valid UTF-8, as protobuf requires.
func reportInParts(encoded []byte, report func(kind, text string) error) error {
	reporting.Lock()
	defer reporting.Unlock()
	for len(encoded) > maxEventPart {
		n := maxEventPart
		for n > maxEventPart-utf8.UTFMax && !utf8.RuneStart(encoded[n]) {
			n--
		}
		if err := report(eventPart, string(encoded[:n])); err != nil {
			return err
		}
		encoded = encoded[n:]
	}
	return report(eventEnd, string(encoded))
}

// joinParts returns a launcher.Job.OnReport that passes whole events to handle.
func joinParts(handle func(rank int, encoded []byte)) func(rank int, kind, text string) {
	pending := map[int][]byte{}
	return func(rank int, kind, part string) {
		pending[rank] = append(pending[rank], part...)
		if kind == eventEnd {
			handle(rank, pending[rank])
			delete(pending, rank)
		}
	}
}

// shareInNode returns the value of the node's first rank. It is collective. The value passes through a
// file, because an exchange would send every node's to every rank.
func (r *rank) shareInNode[T any](key string, value T) (T, error) {
	if r.start.LocalRanks == 1 {
		return value, nil
	}
	file := filepath.Join(r.start.Dir, fmt.Sprintf(".%s.partial-%d-%d", key, r.start.Attempt, r.start.Node)) // the launcher removes leftovers
	if r.start.LocalRank == 0 {
		defer os.Remove(file)
		content, err := json.Marshal(value)
		if err == nil {
			err = os.WriteFile(file, content, 0o600)
		}
		if err != nil {
			return value, r.inputError(err)
		}
	}
	if _, err := r.Exchange(r.session.Context(), key+" written", nil); err != nil {
		return value, err
	}
	if r.start.LocalRank != 0 {
		content, err := os.ReadFile(file)
		if err == nil {
			err = json.Unmarshal(content, &value)
		}
		if err != nil {
			return value, err
		}
	}
	_, err := r.Exchange(r.session.Context(), key+" read", nil)
	return value, err
}

// compressJSON returns value as gzipped JSON.
func compressJSON(value any) ([]byte, error) {
	var out bytes.Buffer
	w, _ := gzip.NewWriterLevel(&out, gzip.BestSpeed) // the level is valid
	err := cmp.Or(json.NewEncoder(w).Encode(value), w.Close())
	return out.Bytes(), err
}

// decompressJSON is the inverse of compressJSON.
func decompressJSON(content []byte, value any) error {
	r, err := gzip.NewReader(bytes.NewReader(content))
	if err != nil {
		return err
	}
	return json.NewDecoder(r).Decode(value)
}
