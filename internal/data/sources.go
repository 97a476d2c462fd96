package data

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/data/pack"
	"github.com/gofsdp/gofsdp/internal/data/rowdecode"
)

// Source is one dataset of a mix. Its fields from Format on override those of Settings,
// unless they are zero.
type Source struct {
	Name   string   `yaml:"-"` // for reports; empty uses Path
	Path   []string `yaml:"path" input:"training" accepts:"string" help:"As data.path."`
	Limit  int      `yaml:"limit" min:"0" help:"Read a sample of this many rows, seeded by data.seed; 0 reads all."`
	Repeat int      `yaml:"repeat" min:"1" max:"1000" help:"Copies of each training row per epoch."`

	Format   string         `yaml:"format"`
	Sheet    string         `yaml:"sheet"`
	Rows     string         `yaml:"rows"` // if set, Settings.Template does not apply, except for Chat
	TextKey  string         `yaml:"text_key"`
	Template SourceTemplate `yaml:"template"`
	System   *string        `yaml:"system"`
	Loss     string         `yaml:"loss"`
	LongRows string         `yaml:"long_rows"`
	BadRows  string         `yaml:"bad_rows"`
	Include  []string       `yaml:"include" accepts:"string"`
	Images   SourceImages   `yaml:"images"`
}

// SourceImages are the ImageSettings that a Source may override.
type SourceImages struct {
	Column      string `yaml:"column"`
	Root        string `yaml:"root" input:"images"`
	Coordinates string `yaml:"coordinates"`
}

// SourceTemplate is the Template of a Source. If it has any template, it inherits none.
type SourceTemplate struct {
	Text       string `yaml:"text"`
	Prompt     string `yaml:"prompt"`
	Completion string `yaml:"completion"`
	Chat       *bool  `yaml:"chat"`
	Chosen     string `yaml:"chosen"`
	Rejected   string `yaml:"rejected"`
	Each       string `yaml:"each"`
}

// TrainingPaths returns Path, followed by the paths of the Sources.
func (s Settings) TrainingPaths() []string {
	paths := slices.Clone(s.Path)
	for _, source := range s.Sources {
		paths = append(paths, source.Path...)
	}
	return paths
}

// Datasets returns the settings of each of data.sources, or s itself if there are none.
func (s Settings) Datasets() []Settings {
	if len(s.Sources) == 0 {
		return []Settings{s}
	}
	all := make([]Settings, len(s.Sources))
	for i := range all {
		all[i] = s.OfSource(i)
	}
	return all
}

// OfSource returns the settings that read Sources[i] alone, without its Limit and Repeat.
func (s Settings) OfSource(i int) Settings {
	source, pairs := s.Sources[i], s.hasPairs()
	s.Sources, s.Path, s.Limit = nil, source.Path, 0
	s.Format = cmp.Or(source.Format, s.Format)
	s.Rows = cmp.Or(source.Rows, s.Rows)
	s.TextKey = cmp.Or(source.TextKey, s.TextKey)
	s.Loss = cmp.Or(source.Loss, s.Loss)
	s.LongRows = cmp.Or(source.LongRows, s.LongRows)
	s.BadRows = cmp.Or(source.BadRows, s.BadRows)
	s.Sheet = cmp.Or(source.Sheet, s.Sheet)
	if pairs && isAuto(s.Rows) {
		s.Rows = rowdecode.PreferenceRows
	}
	t := source.Template
	own := rowdecode.Template{
		Text: t.Text, Prompt: t.Prompt, Completion: t.Completion,
		Chosen: t.Chosen, Rejected: t.Rejected, Each: t.Each,
	}
	if own.IsSet() || source.Rows != "" {
		own.Chat = s.Template.Chat && own.Text == ""
		s.Template = own
	}
	s.Template.Chat, s.System = *cmp.Or(t.Chat, &s.Template.Chat), *cmp.Or(source.System, &s.System)
	s.Images.Column, s.Images.Root = cmp.Or(source.Images.Column, s.Images.Column), cmp.Or(source.Images.Root, s.Images.Root)
	s.Images.Coordinates = cmp.Or(source.Images.Coordinates, s.Images.Coordinates)
	if source.Include != nil {
		s.Include = source.Include
	}
	return s
}

// packingRules takes the number of stored documents up to the end of each source.
func (s Settings) packingRules(ends []int) (all []pack.Rules, _ error) {
	if len(ends) != len(s.Sources) {
		return nil, fmt.Errorf("it has %d sources, not %d", len(ends), len(s.Sources))
	}
	add := func(source Source, end int, own Settings) {
		all = append(all, pack.Rules{
			Name: cmp.Or(source.Name, strings.Join(source.Path, ", ")), End: int32(end), Copies: max(source.Repeat, 1),
			SkipBad: own.BadRows == skipBadRows, DropLong: own.LongRows == dropLongRows, RefuseLong: own.LongRows == refuseLongRows,
		})
	}
	for i, source := range s.Sources {
		add(source, ends[i], s.OfSource(i))
	}
	add(Source{}, math.MaxInt32, s)
	return all, nil
}

// checkSources needs settings that are right otherwise, since each source inherits their mistakes.
func (s Settings) checkSources() (errs []error) {
	for i, source := range s.Sources {
		own, key := s.OfSource(i), sourceKey(i)
		found := own.Check()
		if source.Limit < 0 || source.Repeat < 0 {
			found = append(found, fmt.Errorf("%s: limit and repeat cannot be negative", key))
		}
		if own.Random() && !own.hasPairs() {
			found = append(found, errors.New("data.path: random tokens cannot be mixed; name a dataset"))
		}
		if s.hasPairs() && own.Rows != rowdecode.PreferenceRows {
			found = append(found, fmt.Errorf("data.rows: %s rows are not preference pairs; remove the key, or set train.objective to sft", own.Rows))
		}
		for _, err := range found {
			errs = append(errs, key.reword(err))
		}
	}
	return errs
}

// keyPrefix is the config key of a source, such as data.sources.0. Messages are written for the
// keys of the data section, and a keyPrefix makes them name the source's. The empty one changes nothing.
type keyPrefix string

func sourceKey(i int) keyPrefix { return keyPrefix(fmt.Sprint("data.sources.", i)) }

var overridableKey = lazyregexp.New(`\bdata\.(path|format|sheet|rows|text_key|template|system|loss|long_rows|bad_rows|include|images\.column|images\.root)\b`)

func (k keyPrefix) replace(message string) string {
	return overridableKey.ReplaceAllString(message, string(k)+".$1")
}

func (k keyPrefix) reword(err error) error {
	if k == "" {
		return err
	}
	return reword(err, k.replace)
}

// logger also names the source at the start of each warning.
func (k keyPrefix) logger(log func(string, ...any)) func(string, ...any) {
	if k == "" {
		return log
	}
	return func(format string, args ...any) {
		line := k.replace(fmt.Sprintf(format, args...))
		if warning, ok := strings.CutPrefix(line, text.WarningPrefix); ok {
			line = fmt.Sprintf("%s%s: %s", text.WarningPrefix, k, warning)
		}
		log("%s", line)
	}
}

// reword edits the text of each of the joined errors, and keeps what they wrap.
func reword(err error, edit func(string) string) error {
	all := exit.Split(err)
	for i, e := range all {
		all[i] = &rewordedError{edit(e.Error()), e}
	}
	if len(all) == 1 {
		return all[0]
	}
	return errors.Join(all...)
}

type rewordedError struct {
	text string
	err  error
}

func (e *rewordedError) Error() string { return e.text }
func (e *rewordedError) Unwrap() error { return e.err }

// Sources describes each of Settings.Sources.
func (d *Data) Sources() []pack.SourceStats { return slices.Clone(d.found().Sources) }
