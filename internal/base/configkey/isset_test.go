package configkey

import (
	"testing"
	"time"
)

func TestIsSet(t *testing.T) {
	type section struct {
		Rate    float64       `yaml:"rate" default:"0.2"`
		Limit   int           `yaml:"limit" default:"-1"`
		Timeout time.Duration `yaml:"timeout" default:"5m"`
		Names   []string      `yaml:"names" default:"[]"`
	}
	for _, c := range []struct {
		section section
		want    bool
	}{
		{section{}, false},
		{section{0.2, -1, 5 * time.Minute, []string{}}, false},
		{section{0.3, 1, time.Minute, []string{"a"}}, true},
	} {
		for _, key := range []string{"rate", "limit", "timeout", "names"} {
			if got := IsSet(c.section, key); got != c.want {
				t.Errorf("%s of %+v: got %t", key, c.section, got)
			}
		}
	}
}
