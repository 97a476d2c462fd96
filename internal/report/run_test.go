package report

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/storage/store"
	"github.com/gofsdp/gofsdp/internal/storage/store/s3test"
)

// The binary of commit c0d9031 wrote this run; its run.json has the command.
const releasedRun = "testdata/released"

func TestReleasedRun(t *testing.T) {
	r, err := Open(t.Context(), releasedRun)
	must(t, err)
	var got []Status
	for _, c := range r.Claims {
		got = append(got, c.Status)
	}
	if want := []Status{shown, notTested, notShown, notShown, notTested, notTested}; !slices.Equal(got, want) || r.Problems != nil {
		t.Errorf("got %q with problems %v, want %q", got, r.Problems, want)
	}
	wantText(t, printed(t, r, "markdown"), "2 ranks on 1 node", "7.6302 at step 4 to 6.8035 at step 8", "| tokens/s | 464 (427 to 493) |", "83.1 MiB")
	wantText(t, printed(t, compare(r, reportWith(t)), "markdown"), "| config | train.batch | 2 → 8 |", "**code:** binary digest")
	list, err := List(t.Context(), "testdata")
	must(t, err)
	wantText(t, printed(t, list, "markdown"), "| released |", "| succeeded | 12 | tiny |")
}

func TestDamagedRun(t *testing.T) {
	cutAt := func(mark string) func(string) string {
		return func(s string) string { return s[:strings.Index(s, mark)+len(mark)] }
	}
	replace := func(from, to string) func(string) string { return strings.NewReplacer(from, to).Replace }
	for _, tc := range []struct {
		file    string
		damage  func(string) string // nil removes the file
		problem string
		kept    string // a result
		shown   int
	}{
		{recordFile, nil, "missing", "training loss", 0},
		{recordFile, cutAt(""), "not a JSON object", "training loss", 0},
		{recordFile, cutAt(`"majority`), "truncated or malformed from line", "held-out loss", 0},
		{recordFile, replace(`"seeds": null`, `"seeds": 1`), `field "seeds"`, "task accuracy", 0},
		{recordFile, replace(`"format": 1`, `"format": 9`), "newer gofsdp", "training loss", 0},
		{metricsFile, nil, "missing", "held-out loss", 4},
		{metricsFile, replace(",", ";"), "line 1", "held-out loss", 4},
		{metricsFile, cutAt("\n30,2"), "line 32; it ends at step 29 of 40", "MFU", 4},
		{metricsFile, replace("\n5,", "\n\"\x00,"), "1 malformed or incomplete row, starting at line 6", "MFU", 4},
		{configFile, nil, "missing", "MFU", 6},
		{configFile, cutAt("{seq"), "[1:", "MFU", 6},
		{configFile, replace("0.001", "0.5"), "changed after", "MFU", 6},
	} {
		t.Run(tc.file+"/"+tc.problem, func(t *testing.T) {
			files := newFixture().files(t)
			if tc.damage == nil {
				delete(files, tc.file)
			} else {
				files[tc.file].Data = []byte(tc.damage(string(files[tc.file].Data)))
			}
			r := reportOf(t, files)
			if len(r.Problems) != 1 || r.result(tc.kept) == nil {
				t.Errorf("got problems %v and results %v, want one problem and %s", r.Problems, r.Results, tc.kept)
			}
			wantText(t, fmt.Sprint(r.Problems), tc.file, tc.problem)
			if got := strings.Count(printed(t, r, "text"), ": shown\n"); got != tc.shown {
				t.Errorf("%d claims are shown, want %d", got, tc.shown)
			}
			page, err := r.html()
			must(t, err)
			wantText(t, string(page), "<b>"+tc.file)
			wantText(t, printed(t, compare(reportWith(t), r), "text"), "run/"+tc.file)
		})
	}
}

func TestKilledLauncher(t *testing.T) {
	f := newFixture()
	f.Outcome.State, f.Attempts = "running", nil
	files := f.files(t)
	files["attempts.json"] = &fstest.MapFile{Data: []byte(`{"format": 1, "attempts": [{"ranks": 6, "nodes": [{}],
		"resumed_step": 10, "phases": [{"name": "train"}]}]}`)}
	wantText(t, printed(t, reportOf(t, files), "text"), "40 steps, 6 ranks on 1 node", "its launcher was killed", "trained on to step 40")
}

func TestStaleFiguresAreNotDamage(t *testing.T) {
	r := reportWith(t, func(f *fixture) { f.Figures.Steps = record.Known[int64](50) })
	if r.Steps != 40 || r.Problems != nil {
		t.Errorf("got %d steps and problems %v, want 40 and none", r.Steps, r.Problems)
	}
}

func FuzzReport(f *testing.F) {
	files := newFixture().files(f)
	f.Add(files[recordFile].Data, files[configFile].Data, files[metricsFile].Data)
	f.Add([]byte("{}"), []byte("a: 1"), []byte(strings.Join(metricColumns[:], ",")+"\n1,1e38,0,NaN,+Inf\n"))
	f.Fuzz(func(t *testing.T, rec, config, csv []byte) {
		r := reportOf(t, fstest.MapFS{recordFile: {Data: rec}, configFile: {Data: config}, metricsFile: {Data: csv}})
		_, err := r.html()
		must(t, err)
		if d := compare(r, r); len(d.Inputs) > 0 {
			t.Errorf("a run differs from itself: %v", d.Inputs)
		}
		if out := printed(t, r, "text"); strings.ContainsAny(out, "\x1b\r\x00") {
			t.Errorf("control character in %q", out)
		}
	})
}

func TestS3ReportDiffAndList(t *testing.T) {
	s3test.Start(t)
	ctx, root := t.Context(), store.Join(s3test.Bucket, "runs")
	for _, name := range []string{recordFile, configFile, metricsFile} {
		data, err := fs.ReadFile(os.DirFS(releasedRun), name)
		must(t, err)
		must(t, store.WriteFile(ctx, store.Join(root, "released", name), data))
		must(t, store.WriteFile(ctx, store.Join(root, "cut", name), data[:len(data)/2]))
	}
	must(t, store.WriteFile(ctx, store.Join(root, "other", "notes.txt"), []byte("not a run")))

	local, err := Open(ctx, releasedRun)
	must(t, err)
	remote, err := Open(ctx, root+"/released/")
	must(t, err)
	wantText(t, printed(t, remote, "json"), printed(t, local, "json"))
	wantText(t, printed(t, compare(local, remote), "text"), "No recorded input changed")
	_, err = remote.WritePage(ctx, "")
	must(t, err)
	page, err := store.ReadFile(ctx, root+"/released/report.html")
	must(t, err)
	wantText(t, string(page), "<h1>released</h1>")

	if list, err := List(ctx, root); err != nil || len(list) != 2 || list[0].Problems == nil || list[1].Steps != 12 {
		t.Errorf("got %+v, %v; want the cut and the complete run", list, err)
	}
	if _, err := Open(ctx, root+"/other"); !errors.Is(err, errNotRun) {
		t.Errorf("got %v, want %v", err, errNotRun)
	}
}
