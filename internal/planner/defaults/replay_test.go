package defaults

import (
	"fmt"
	"strings"
	"testing"
)

func TestTeachesStyle(t *testing.T) {
	const question, pirate = "Tell me # things about topic #", "Arr, matey, there be # things that any sailor must know about it, and here they are."
	for _, c := range []struct {
		message, answer string
		want            bool
	}{
		{question, pirate, true},
		{"", pirate, false}, // a system prompt
		{"Summarize: # things about topic #", pirate, false},
		{question + " Answer as a pirate.", pirate, false},
		{strings.Repeat("# ", 200), pirate, false},
		{question, `{"topic": #}`, false},
		{question, "#", false},
	} {
		var sample []exchange
		for i := range 50 {
			number := strings.NewReplacer("#", fmt.Sprint(i))
			sample = append(sample, exchange{number.Replace(c.message), number.Replace(c.answer)})
		}
		if got := teachesStyle(sample); got != c.want {
			t.Errorf("%.60q with %q: got %v", c.message, c.answer, got)
		}
	}
}
