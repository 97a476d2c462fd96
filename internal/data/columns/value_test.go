package columns

import "testing"

func TestIntegerSpellings(t *testing.T) {
	for text, want := range map[string]bool{"2": true, " 2.00": true, "2E+00": true, "2.5": false, "NaN": false, "inf": false, "": false} {
		if n, ok := integer(jsonString(text)); ok != want || ok && n != 2 {
			t.Errorf("%q gives %d, %t", text, n, ok)
		}
	}
}
