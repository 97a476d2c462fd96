package report

import (
	"encoding/json"
	"fmt"
	"html"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/record"
)

// pageView is what testdata/interaction.html finds on a page.
type pageView struct {
	Text, FirstScreen                string
	Overflows, TabStops, BrokenLinks int
	Marks                            []string
	Focused, Stepped, Pointed        string
	Heights, Rises                   []float64
	Filters                          map[string]int
}

// usePages returns each page's views at 1366 and 390 pixels.
func usePages(t *testing.T, browser string, pages map[string]func() ([]byte, error)) (views map[string][2]pageView) {
	mux := http.NewServeMux()
	mux.Handle("/", http.FileServer(http.Dir("testdata")))
	for name, render := range pages {
		page, err := render()
		must(t, err)
		mux.HandleFunc("/"+name, func(w http.ResponseWriter, _ *http.Request) { w.Write(page) })
	}
	server := httptest.NewServer(mux)
	defer server.Close()
	query := url.Values{"page": slices.Collect(maps.Keys(pages))}
	_, output, _ := strings.Cut(dumpDOM(t, browser, server.URL+"/interaction.html?"+query.Encode()), "<output>")
	must(t, json.NewDecoder(strings.NewReader(html.UnescapeString(output))).Decode(&views))
	return views
}

// withLateRise has a held-out loss that falls from 9 to 0.081 at the exported step, and rises to 0.132.
func withLateRise(f *fixture) {
	f.steps, f.ExportedStep, f.BestStep, f.Figures.HeldOutLoss = 540, 180, 180, record.Known(0.081)
	f.evals = map[int]string{1: "9,", 90: "0.2,", 180: "0.081,", 270: "0.09,", 360: "0.11,", 450: "0.125,", 540: "0.132,"}
}

// sweep has nine rates, of which the sixth is the best and the last diverges.
func sweep(t *testing.T) (runs []*Report) {
	for i := range 9 {
		runs = append(runs, scoredRun(t, fmt.Sprint("runs/lr-", i), labelReplies(100, 0, 90-10*max(i-5, 5-i)), func(f *fixture) {
			f.config = fmt.Sprintf("train: {lr: 0.00%d}", i+1)
			if i == 8 {
				f.evals[40], f.Figures.HeldOutLoss, f.Task.Change = "900,", record.Known(900.0), nil
				f.fail(1, "the loss exploded")
			}
		}))
	}
	return runs
}

func TestInteractionInChromium(t *testing.T) {
	browser := os.Getenv("GOFSDP_CHROMIUM")
	if browser == "" {
		t.Skip("needs GOFSDP_CHROMIUM; run make test-browser")
	}
	instruction := func(last string) func(*fixture) {
		return withConfig("model: Sort each question into one of the bank's intents. Reply " + last)
	}
	a, b := scoredRun(t, "a", labelReplies(100, 0, 50), instruction("briefly.")), scoredRun(t, "b", labelReplies(100, 3, 90), instruction("fully."))
	all := usePages(t, browser, map[string]func() ([]byte, error){
		"run":   scoredRun(t, "run", labelReplies(290, 0, 190), withLateRise).html,
		"grpo":  reportOf(t, grpoFiles(t, "a", -0.5, 0)).html,
		"two":   compareAll(a, b).html,
		"sweep": compareAll(sweep(t)...).html,
	})
	for width := range 2 {
		for name, views := range all {
			if v := views[width]; v.Overflows+v.BrokenLinks > 0 || v.TabStops > 30 || !strings.Contains(v.Pointed, "step") {
				t.Errorf("%s, view %d: %d overflows, %d broken links, %d tab stops, readout %q", name, width, v.Overflows, v.BrokenLinks, v.TabStops, v.Pointed)
			}
		}
		run, two, nine := all["run"][width], all["two"][width], all["sweep"][width]
		wantText(t, run.Focused, "step 540: 0.132")
		wantText(t, run.Stepped, "step 450: 0.125")
		wantText(t, run.Pointed, "step 180: 0.081")
		wantText(t, run.Text, "exported step 180", "Showing 10 of 290.")
		wantText(t, run.FirstScreen, "The baseline is the best constant reply", "0.0810 at step 180")
		if run.Rises[0] < 8 {
			t.Errorf("the held-out loss rises by %.1f%% of the chart", run.Rises[0])
		}
		if want := []string{"the", "shelf", "a", "floor"}; !slices.Equal(run.Marks[:4], want) {
			t.Errorf("the marked words are %q, want %q", run.Marks[:4], want)
		}
		if want := map[string]int{"All replies (290)": 290, "right (190)": 190, "wrong label (50)": 50, "unknown label (50)": 50}; !maps.Equal(run.Filters, want) {
			t.Errorf("the filters show %v, want %v", run.Filters, want)
		}
		if want := map[string]int{"All changed rows (43)": 43, "Better (40)": 40, "Worse (3)": 3}; !maps.Equal(two.Filters, want) {
			t.Errorf("the filters show %v, want %v", two.Filters, want)
		}
		wantText(t, two.FirstScreen, "briefly", "fully")
		wantText(t, nine.FirstScreen, "The best is runs/lr-5", "train.lr=0.006", "better")
		if nine.Heights[0] < 50 {
			t.Errorf("a healthy curve spans %.1f%% of the chart", nine.Heights[0])
		}
	}
}
