package report

import (
	"bytes"
	"context"
	"encoding/json"
	"html"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/report/plot"
)

const markup = `</title></pre></td></p></div>'"><img src=/image><script>document.body.remove()</script><a href=/link>&amp;`

// pageWithMarkup returns a page with markup and a long word in every kind of user text.
func pageWithMarkup(t *testing.T) (page []byte, texts []string) {
	text := func(field string) string {
		texts = append(texts, field+markup+strings.Repeat("w", 200))
		return texts[len(texts)-1]
	}
	r := reportWith(t, slowNode, func(f *fixture) {
		f.fail(5, text("reason"))
		f.Note, f.Model.Source = text("note"), record.Known(text("model"))
		f.config += "model: '" + strings.ReplaceAll(text("config"), "'", "''") + "'\n"
		f.software[0].Settings[text("variable")] = text("value")
		f.Samples = []record.Sample{{Prompt: text("prompt"), Text: text("sample")}}
		shared := text("shared") + "\n"
		for _, id := range []string{"1", "2"} {
			f.HeldOutSamples = append(f.HeldOutSamples, record.HeldOutSample{
				Prompt: shared + text("held-out prompt"+id) + id, Expected: text("expected reply"),
				Base:  record.Reply{Text: text("base"), Tokens: 96, FinishReason: "length"},
				Tuned: record.Reply{Text: text("tuned"), FinishReason: "stop"},
			})
		}
		name := func(field string) string { // tables shorten longer names
			texts = append(texts, field+"</td></table><img src=/image><script>body.remove()</script>&amp;")
			return texts[len(texts)-1]
		}
		f.Task.Score.TaskDetails = record.TaskDetails{
			Labels: &record.LabelScore{
				Labels:     3,
				MacroF1:    0.625,
				Confusions: []record.Confusion{{Expected: text("label"), Got: text("confusion"), Count: 4}},
			},
			JSON: &record.JSONScore{
				Examples:  8,
				Valid:     7,
				ValidRate: 0.875,
				Fields:    []record.FieldScore{{Name: name("key"), Examples: 4, Correct: 1, Accuracy: 0.25}},
			},
			Calls: &record.CallScore{Expected: 9, Correct: 6, Missing: 3},
		}
		f.Task.Before = &record.TaskScore{Calls: &record.CallScore{Expected: 9, Missing: 9}}
		f.Data.Sources = []record.DataSource{
			{Name: name("source"), HeldOutTokens: 50, HeldOutLossBefore: new(1.5), HeldOutLoss: new(2.0)},
			{Name: "small"},
		}
		f.Task.Score.Wrong = []record.WrongAnswer{{Where: text("where"), Prompt: text("question"), Expected: text("expected"), Got: text("got")}}
	})
	r.Name = text("name")
	page, err := r.html()
	must(t, err)
	return page, texts
}

func TestPageEscapesUserText(t *testing.T) {
	page, texts := pageWithMarkup(t)
	wantText(t, html.UnescapeString(string(page)), texts...)
	if found := regexp.MustCompile(`<img|<script|<a href=[^"]|ZgotmplZ|NaN`).Find(withoutOwnScript(page)); found != nil {
		t.Errorf("the page contains %s", found)
	}
}

func withoutOwnScript(page []byte) []byte {
	return bytes.Replace(page, []byte("<script>"+pageScript+"</script>"), nil, 1)
}

func TestPageInChromium(t *testing.T) {
	browser := os.Getenv("GOFSDP_CHROMIUM")
	if browser == "" {
		t.Skip("needs GOFSDP_CHROMIUM; run make test-browser")
	}
	page, texts := pageWithMarkup(t)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/":
			http.ServeFile(w, r, "testdata/probe.html")
		case "/report.html":
			w.Write(page)
		default:
			t.Errorf("the page requested %s", r.URL)
		}
	}))
	defer server.Close()

	type view struct {
		Text                                                               string
		Claims, Stragglers                                                 []string
		Columns, ReplyColumns, Overflows, Injected, Curves, Bars, Restarts int
	}
	var views [2]view
	_, output, _ := strings.Cut(dumpDOM(t, browser, server.URL), "<output>")
	must(t, json.NewDecoder(strings.NewReader(html.UnescapeString(output))).Decode(&views))
	for i, columns := range [][2]int{{2, 4}, {1, 1}} {
		want := view{
			Text: views[i].Text, Columns: columns[0], ReplyColumns: columns[1],
			Curves: 5, Bars: 17, Restarts: 4, Stragglers: []string{"rank 2", "rank 3"},
			Claims: []string{"shown", "shown", "shown", "shown", "not shown", "shown"},
		}
		if diff := cmp.Diff(want, views[i]); diff != "" {
			t.Errorf("view %d (-want +got):\n%s", i, diff)
		}
		wantText(t, views[i].Text, "macro F1\t0.625", "valid JSON\t87.5%", "(4 examples)\t25.0%", "missing\t9\t3", "1.5000\t2.0000\t+0.5000", "small (nothing held out)")
		wantText(t, views[i].Text, append(texts, "cut off after 96 tokens", "19 GiB / 20 GiB", "Throughput and MFU", "from the checkpoint of step 10")...)
	}
}

// dumpDOM loads a loopback URL in a browser that can resolve no other host.
func dumpDOM(t *testing.T, browser, url string) string {
	args := []string{
		"--headless", "--disable-gpu", "--disable-quic", "--no-first-run", "--disable-dev-shm-usage",
		"--disable-background-networking", "--disable-component-update", "--disable-sync", "--no-proxy-server",
		"--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1", "--user-data-dir=" + t.TempDir(),
		"--virtual-time-budget=10000", // for scripts that wait for frames
	}
	if os.Geteuid() == 0 { // Chromium's sandbox does not run as root
		args = append(args, "--no-sandbox")
	}
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	var stderr strings.Builder
	cmd := exec.CommandContext(ctx, browser, append(args, "--dump-dom", url)...)
	cmd.Stderr, cmd.WaitDelay = &stderr, time.Minute
	dom, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s: %v\n%s", browser, err, &stderr)
	}
	return string(dom)
}

func TestLongCurveKeepsSpikes(t *testing.T) {
	c := curve{points: make(series, 100_000)}
	for i := range c.points {
		c.points[i] = point{i + 1, 1}
	}
	c.points[54_321].value = 9
	drawn := c.draw(plot.Axis{End: 100_000}, plot.Axis{Start: 10}, minCurvePoints)
	if got := strings.Count(drawn.Line, ","); got != minCurvePoints {
		t.Errorf("got %d points, want %d", got, minCurvePoints)
	}
	wantText(t, drawn.Band, " 54.38,10 ")
}

func TestBarChartKeepsSlowestRanks(t *testing.T) {
	c := barChart{Bars: append(make([]bar, 99), bar{Label: "rank 99", Value: 2, Reference: 4})}.fit()
	if want := (bar{Label: "rank 99", Value: 50, Reference: 100}); c.Bars[0] != want || c.Omitted != 100-maxBars {
		t.Errorf("got %+v and %d omitted, want %+v", c.Bars[0], c.Omitted, want)
	}
}

// BenchmarkReport100kSteps does the work of gofsdp report, from files to files.
func BenchmarkReport100kSteps(b *testing.B) {
	f, dir := newFixture(), b.TempDir()
	f.steps = 100_000
	for step := 100; step < f.steps; step += 100 {
		f.evals[step] = "2.5,"
	}
	must(b, os.CopyFS(dir, f.files(b)))
	var page string
	for b.Loop() {
		r, err := Open(b.Context(), dir)
		must(b, err)
		page, err = r.WritePage(b.Context(), "")
		must(b, err)
		must(b, Print(io.Discard, r, "text"))
	}
	info, err := os.Stat(page)
	must(b, err)
	b.ReportMetric(float64(info.Size()), "page-bytes")
}
