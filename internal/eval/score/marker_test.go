package score

import (
	"strings"
	"testing"
)

func TestMarkerFind(t *testing.T) {
	for _, c := range []struct {
		marker     Marker
		text, want string // want is empty if there is no answer
	}{
		{Boxed, `so $\boxed{\frac{1}{2}} \text{ kg}$`, `\frac{1}{2}`},
		{Boxed, `\boxed{14} \mathrm{~cm}`, "14"},
		{Boxed, `\boxed{1}, no: \boxed {2}, or \boxed{3`, "2"},
		{Boxed, `\boxed{\{1, 2\}} in \boxed{}`, `\{1, 2\}`},
		{Boxed, `\boxed{\left\{ x \right.}`, `\left\{ x \right.`},
		{Boxed, `} \boxed{ oops \fbox{7}`, "7"},
		{Boxed, `it is $\boxed 9$.`, "9"},
		{Boxed, "42", ""},
		{Tags, "use <answer> tags: <answer>\n4\n</answer> 5 </answer> <answer>6", "4"},
		{Tags, `<answer>so $\boxed{4}$</answer>`, "4"},
		{Tags, "<answer></answer>", ""},
		{Hashes, "#### Step 1\n6*7\n#### 42\nIn 2 steps.", "42"},
		{Line, "Answer: 1\n**Final answer:** 42\nDone in 2 steps.", "42"},
		{Hashes, "#### Final Answer: 72 ####", "72"},
		{Line, "The answer is 42", ""},
		{Line, "### Final Answer:\n\n$$\n\\boxed{72}\n$$", "72"},
		{Line, "**Final Answer:**\nAnswer: 72", "72"},
		{Line, `$$\text{Answer: } 72$$`, "72$$"},
		{Line, `\text{Answer: B}`, "B"},
		{Line, "Answer: } ]", "} ]"},
		{Phrase, `$\boxed{\text{The answer is B}}$`, "B"},
		{Phrase, `\text{The answer is } 72`, "72"},
		{Phrase, `We close "{". So the answer is ) } >.`, ") } >"},
		{Phrase, "So the answer is }.", "}"},
		{LastNumber, `\boxed{72} figs in 2 crates`, "72"},
		{LastNumber, "It costs $1,200.50.", "1,200.50"},
		{LastNumber, "It is −5", "−5"},
		{LastNumber, "3 and 4.\n**Result:** 7\n\nConfidence: 90%\nSteps: 2", "7"},
		{LastNumber, "Result: 7\nTwice that is 14.", "14"},
		{LastNumber, "Figs: 7\nTotal: 14", "14"},
		{LastNumber, "<answer>7 figs</answer> in 2 steps", "7"},
		{LastNumber, "a loss of -$5.", "-$5"},
		{LastNumber, "$x = - 5$", "- 5"},
		{LastNumber, "Total:\n- 5 figs", "5"},
		{LastNumber, "2+3=5", "5"},
		{LastNumber, "**72**", "72"},
		{LastNumber, "共有72个。", "72"},
		{LastNumber, `so $\dfrac{3}{4}$.`, `\dfrac{3}{4}`},
		{LastNumber, "about 1 1/2 cups", "1 1/2"},
		{LastNumber, `15 \text{ cm}^2 or 16 m^2`, "16"},
		{LastNumber, `6 \times 10^{23} atoms`, `6 \times 10^{23}`},
		{LastNumber, `it is $3\sqrt{2}$.`, `3\sqrt{2}`},
		{LastNumber, `it is 2\pi.`, `2\pi`},
		{LastNumber, "it is 2^10", "2^10"},
		{LastNumber, "it is x+1.", "x+1"},
		{LastNumber, "at 3:45", "3:45"},
		{LastNumber, "5 million people", "5 million"},
		{LastNumber, "none", ""},
		{None, `\boxed{1}`, ""},
	} {
		if got, found := c.marker.Find(c.text, false); got != c.want || found != (c.want != "") {
			t.Errorf("%s in %q: got %q, %v; want %q", c.marker, c.text, got, found, c.want)
		}
	}
}

func TestLastNumberRejectsPartsOfExpressions(t *testing.T) {
	for _, part := range []string{
		`$\sqrt{3} + 2$`, "x + 2", "$y = 3x - 2$", "π / 2", "3 ^ 2", "3**2", `2\,\pi`, "2 π", "√ 2", "2⅓", `0.\overline{2}`, `3 \times 2`,
		`\$2 \text{ million}`, `\( 2 \) billion`, "**2** million", "$2M", "2万", "negative 2", "-**2**", `$-\,2$`, "1 002",
	} {
		if got, _ := LastNumber.Find("It is "+part+".", false); Match(Parse("2").ByValue(), Parse(got)) {
			t.Errorf("%q gives %q, which equals 2", part, got)
		}
	}
	for _, whole := range []string{"**2**", "_2_", "a total - 2", `\( 2 \) miles`, "5 - 3 = 2", "$2 a month", "2 km", "(2)", "2/day"} {
		if got, _ := LastNumber.Find("It is "+whole+".", false); got != "2" {
			t.Errorf("%q gives %q", whole, got)
		}
	}
}

func TestIsMath(t *testing.T) {
	for text, want := range map[string]bool{
		"72": true, `\sqrt{2}`: true, "2x + 1": true, "(1, -2)": true, "SELECT * FROM t1": false, "2020-01-05": false, "E11.9": false, "14 March": false, "Rome": false,
	} {
		if IsMath(text) != want {
			t.Errorf("%q is not %v", text, want)
		}
	}
}

func TestMarkerInCutOffText(t *testing.T) {
	for _, c := range []struct {
		marker     Marker
		text, want string
	}{
		{LastNumber, "Step 7: and then", ""},
		{LastNumber, `\boxed{7}. Step 8`, "7"},
		{Hashes, "#### 7", ""},
		{Hashes, "#### 7\nand", "7"},
		{Line, "Answer: 7", ""},
		{Tags, "<answer>7</answer> and", "7"},
	} {
		if got, _ := c.marker.Find(c.text, true); got != c.want {
			t.Errorf("%s in %q: got %q, want %q", c.marker, c.text, got, c.want)
		}
	}
}

func TestMarkerFindExpected(t *testing.T) {
	for _, c := range []struct {
		marker     Marker
		text, want string
	}{
		{Boxed, "48 + 24 = 72\n#### 72", "72"},
		{Line, `so $\boxed{3}$ of 4`, "3"},
		{Boxed, "Halve it.\nThe answer is: x/2", "x/2"},
		{Boxed, "#### Solution\nHalve it.", ""},
		{LastNumber, "She has 72 figs in all.", "72"},
		{LastNumber, "3 or 4", ""},
		{LastNumber, "(1, 2)", ""},
		{LastNumber, "3 (2-liter jugs)", ""},
		{None, "a\n#### 1", ""},
	} {
		if got, _ := c.marker.FindExpected(c.text); got != c.want {
			t.Errorf("%s in %q: got %q, want %q", c.marker, c.text, got, c.want)
		}
	}
}

func TestMarkerReadsItsOwnReply(t *testing.T) {
	for _, m := range []Marker{Boxed, Tags, Hashes, Line, LastNumber} {
		if got, _ := m.Find(m.Reply("-3/4"), false); got != "-3/4" {
			t.Errorf("%s finds %q in %q", m, got, m.Reply("-3/4"))
		}
	}
}

func TestMatchByValue(t *testing.T) {
	for _, same := range [][]string{
		{"0.5", ".50", "1/2", `\frac12`, `\dfrac{2}{4}`, `$\frac{1}{2}$.`, "5e-1", `5 \times 10^{-1}`, "x = 0.5", `\frac 1 2 \text{ kg}`},
		{"-1.5", "−3/2", `-1\frac{1}{2}`, `\frac{-3}{2}`, `-\$1.50`, "-$1.50"},
		{"025", "25", "25.0", "**25**", `25^\circ`, "25°", "25 degrees", `\textbf{(25) }`},
		{"25", "25%", `25\%`, "25 percent"},
		{"10080", "10,080", `10,\!080`, `10{,}080`, "10,080 figs", "10080 (figs)"},
		{"32", "32 (T-shirts)"},
		{`864 \mbox{ cm}^2`, "864 cm²", "864"},
		{`\left( 3, \frac{\pi}{2} \right)`, `(3,\pi/2)`, "(3.0, π/2)"},
		{`11\sqrt2`, `11 \sqrt{2}`, "11*sqrt(2)", "11√2"},
		{`-\frac{3\sqrt{3}}{4}`, `-3\sqrt3/4`, `\frac{-3\sqrt{3}}{4}`},
		{"2xy+x^2", "2 x y + x^{2}"},
		{`\begin{pmatrix} -1/3 \\ 2 \end{pmatrix}`, `\begin{pmatrix}-\frac{1}{3}\\2\end{pmatrix}`},
		{"[-2, 7]", `\left[-2,7\right]`, `x \in [-2,7]`},
		{`\text{(C)}`, "C", "(C)", "C)", "C. Paris", "(C) Paris", "$C"},
		{`\textbf{(B)}\ 12`, "12", "**12** months"},
		{"1 000", "1000", "10^3", "1000€"},
		{`\theta = 30^\circ`, `30\degree`},
		{"a_n = 5", "5"},
		{`(2,+\infty)`, `(2, \infty)`},
		{`\text{Yes}`, "yes"},
		{`\text{New York}`, "New York."},
	} {
		for _, want := range same {
			for _, got := range same {
				if !Match(Parse(want).ByValue(), Parse(got)) {
					t.Errorf("%q does not match %q", got, want)
				}
			}
		}
	}
	for _, different := range [][]string{
		{"2", "-2", `\frac{1}{2}`, `\sqrt{2}`, "1+1", "2x", `2\pi`, `2\mathrm{i}`, "2!", "2^2", "2_8", "2 million", `2\text{ or }3`, "2, 2", "2 m", "2 (x-y)", "2万", "2.0001", "not 2", "2 is not", ""},
		{"14", "14 March", "14 June", "14 millones", "14 twelfths", "14 theta", `14\text{M}`, `14\mathrm{x}`, `14 \text{ BC}`},
		{"B", "A. Paris", "B) or C)", "(B) or C", "B. is wrong", "BC"},
		{"cd ~", "cd", "ls $a", "ls a", "'a b'", "'ab'"},
		{"1/3", "0.333", "0.3333333333333333"},
		{"9007199254740993", "9007199254740992"},
		{"0.5", "0.5%"},
		{"5 cm", "5 km", "5 cm^2", `\$5`, "€5"},
		{"x=5", "y=5"},
		{"C=O", "O"},
		{"A. no wait B", "A"},
		{"12", "1 2", "1,2", "2,1", "1.2"},
		{"(1,000)", "1000", "(1,1000)"},
		{"(0,1)", "[0,1)", "(0,1]", "[0,1]"},
		{`\sqrt[3]{2}x`, `\sqrt[3]{2x}`, `{2x}^2`, "2x^2", `\frac{x+1}{2}`, "x+1/2", `\frac{1}{2}x`, "1/2x"},
		{"1/0", "2/0"},
		{"a b", "ab", "A b"},
		{"hello, world", "hello,world"},
		{`{"a": "x y"}`, `{"a": "xy"}`},
	} {
		for i, want := range different {
			for j, got := range different {
				if i != j && Match(Parse(want).ByValue(), Parse(got)) {
					t.Errorf("%q matches %q", got, want)
				}
			}
		}
	}
}

func TestMatchByNumberKeepsCodes(t *testing.T) {
	for _, c := range []struct {
		want, got string
		same      bool
	}{{"1200.0", "1,200", true}, {"007", "7", false}, {"7", "007", false}, {"6/12", "1/2", false}, {"5", "5 figs", false}} {
		if Match(Parse(c.want).ByNumber(), Parse(c.got)) != c.same {
			t.Errorf("%q against %q is not %v", c.got, c.want, c.same)
		}
	}
	if !AreCodes([]string{"1.1", "1.2", "1.10"}) || !AreCodes([]string{"02134", "10115"}) ||
		!AreCodes([]string{"250.0", "250.00", "V58.69"}) ||
		AreCodes([]string{"5", "5.0", "025", "2.5", "2.50"}) {
		t.Error("only versions, letters and long leading zeros show codes")
	}
}

func TestFewVersionsAreCertainlyCodes(t *testing.T) {
	for answers, want := range map[string]bool{
		"3.1 3.10 2.7": true, "3.9 3.10 3.11": true, "0.1 0.10 0.2": false, "3.1 3.10 12.5 7.2": false, "1.5 1.20 1.25": false,
	} {
		var d CodeDetector
		for answer := range strings.FieldsSeq(answers) {
			d.Add(answer)
		}
		if d.Certain() != want {
			t.Errorf("%s: got %t", answers, !want)
		}
	}
}

func TestMatchByValueKeepsPadding(t *testing.T) {
	for _, c := range []struct {
		want, got string
		matches   bool
	}{
		{"00101101", "00101101", true},
		{"00101101", "101101", false},
		{"03/06", "03/06.", true},
		{"03/06", "06/12", false},
		{"10/12", "05/06", false},
		{"025", "25", true}, // AIME
		{"2/4", "1/2", true},
	} {
		if Match(Parse(c.want).ByValue(), Parse(c.got)) != c.matches {
			t.Errorf("%s for %s: want %t", c.got, c.want, c.matches)
		}
	}
}

func TestMatchWithoutCall(t *testing.T) {
	want := Parse("I can only look up prices.").WithoutCall()
	for got, right := range map[string]bool{
		"Sorry, that is beyond me.": true, "": false, `<tool_call>{"name":"f","arguments":{}}</tool_call>`: false, "Sure. <tool_call>{": false,
		`{"name": "f", "parameters": {}}`: false, "[f(x=1)]": false, "Sure. <call>f</call>": false,
	} {
		if Match(want, Parse(got)) != right {
			t.Errorf("%q is not %v", got, right)
		}
	}
	for _, exact := range []string{"72", "[f(x=1)]", `<functioncall> {"name": "f"}`} {
		if Match(Parse(exact).WithoutCall(), Parse("Sorry.")) {
			t.Errorf("any prose matches %q", exact)
		}
	}
}

// An exponential or quadratic parser would not finish these.
func TestHostileRepliesScoreZero(t *testing.T) {
	nested := func(open string, n int) string { return strings.Repeat(open, n) + "2" + strings.Repeat("}", n) }
	for _, text := range []string{
		nested(`\boxed{`, 5000), nested(`\frac{1}{`, 60), nested("1x10^{", 60),
		strings.Repeat("^", 900) + "1", strings.Repeat("9", 100000), strings.Repeat("Answer:\n", 20000),
	} {
		for _, m := range []Marker{Boxed, Tags, Hashes, Line, LastNumber} {
			if answer, _ := m.Find(m.Reply(text), false); Match(Parse("0.25").ByValue(), Parse(answer)) {
				t.Errorf("%s pays for %.40q", m, text)
			}
		}
	}
}

func FuzzMarkedAnswer(f *testing.F) {
	for _, seed := range []string{
		`\boxed{\frac{1}{2}}`, "<answer>1e400</answer>", "#### 1e999999999999999999999", `Answer: 2\times10^{99999999999}`, `\frac1`, "x^", `5\text{ m/}^2`, `\begin`,
		strings.Repeat(`\frac{1}{`, 20) + "2" + strings.Repeat("}", 20), "(B) 12 cm", "It is −1,200.5%",
	} {
		f.Add(seed, "0.5")
	}
	f.Fuzz(func(t *testing.T, a, b string) {
		for _, m := range []Marker{Boxed, Tags, Hashes, Line, LastNumber} {
			m.FindExpected(a)
			answer, found := m.Find(a, len(b)%2 == 0)
			if found && (!strings.Contains(a, answer) || !Match(Parse(answer).ByValue(), Parse(answer))) {
				t.Errorf("%s finds %q, which is not in the text or does not match itself", m, answer)
			}
		}
		x, y := parseValueOf(a), parseValueOf(b)
		if x.equals(y) != y.equals(x) || len(x.body) > 200*maxValueBytes {
			t.Errorf("the comparison is not symmetric, or a value has %d bytes", len(x.body))
		}
	})
}
