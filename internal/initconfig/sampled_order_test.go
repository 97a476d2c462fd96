package initconfig

import (
	"bytes"
	"context"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"math"
	"math/rand/v2"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"unicode/utf16"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/arrow-go/v18/arrow/ipc"
	"github.com/apache/arrow-go/v18/arrow/memory"
	"github.com/klauspost/compress/gzip"
	"github.com/klauspost/compress/zstd"
	"github.com/parquet-go/parquet-go"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/data/sample"
	"github.com/gofsdp/gofsdp/internal/planner/autoplan"
	"github.com/gofsdp/gofsdp/internal/preflight"
	"github.com/gofsdp/gofsdp/internal/storage/store/s3test"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
	"github.com/gofsdp/gofsdp/internal/train"
)

type orderedRow struct {
	ID         string `json:"id" parquet:"id"` // incompressible, so that few rows make a large file
	Prompt     string `json:"prompt" parquet:"prompt"`
	Completion string `json:"completion" parquet:"completion"`
}

// orderedRows returns rows whose start misrepresents the rest.
func orderedRows(random *rand.Rand, order string, n int) []orderedRow {
	rows := make([]orderedRow, n)
	firstLong := n * (70 + random.IntN(20)) / 100
	for i := range rows {
		row := orderedRow{Prompt: fmt.Sprintf("Ship %d?", i), Completion: fmt.Sprintf("Pier %d.", random.IntN(1e6))}
		for range 50 {
			row.ID += fmt.Sprintf("%016x", random.Uint64())
		}
		switch {
		case order == "sorted":
			row.Completion = []string{"north", "south"}[2*i/n]
		case order == "repeated":
			row.Prompt = fmt.Sprintf("Ship %d?", i%(n/3))
		case order == "concatenated" && i >= firstLong:
			row.Completion += strings.Repeat(" Then wait.", 10+random.IntN(5))
		}
		rows[i] = row
	}
	return rows
}

// encodeRows returns the rows in each format that can be sampled, by file name.
func encodeRows(t *testing.T, rows []orderedRow) map[string]string {
	var jsonl, gz, zst, oneGroup, groups, batches bytes.Buffer
	csv := bytes.NewBufferString("id,Prompt,completion\n")
	for _, row := range rows {
		must(t, json.NewEncoder(&jsonl).Encode(row))
		fmt.Fprintf(csv, "%s,%s,%s\n", row.ID, row.Prompt, row.Completion)
	}
	marshal := func(rows []orderedRow) string {
		list, err := json.Marshal(rows)
		must(t, err)
		return string(list)
	}
	z, err := zstd.NewWriter(&zst)
	must(t, err)
	for _, w := range []io.WriteCloser{gzip.NewWriter(&gz), z} {
		_, err := w.Write(jsonl.Bytes())
		must(t, err)
		must(t, w.Close())
	}
	must(t, parquet.Write(&oneGroup, rows))
	must(t, parquet.Write(&groups, rows, parquet.MaxRowsPerRowGroup(int64(len(rows)/3))))
	var fields []arrow.Field
	for _, name := range []string{"id", "prompt", "completion"} {
		fields = append(fields, arrow.Field{Name: name, Type: arrow.BinaryTypes.String})
	}
	schema := arrow.NewSchema(fields, nil)
	stream := ipc.NewWriter(&batches, ipc.WithSchema(schema))
	for part := range slices.Chunk(rows, 50) {
		batch, _, err := array.RecordFromJSON(memory.DefaultAllocator, schema, strings.NewReader(marshal(part)))
		must(t, err)
		must(t, stream.Write(batch))
	}
	must(t, stream.Close())
	return map[string]string{
		"a.jsonl": jsonl.String(), "a.jsonl.gz": gz.String(), "a.jsonl.zst": zst.String(), "a.json": marshal(rows),
		"a.csv": csv.String(), "a.tsv": strings.ReplaceAll(csv.String(), ",", "\t"),
		"a.parquet": oneGroup.String(), "groups.parquet": groups.String(), "a.arrow": batches.String(),
	}
}

// serveWorkingDir makes each directory a bucket.
func serveWorkingDir(t *testing.T) {
	server := httptest.NewServer(s3test.Dir("."))
	t.Cleanup(server.Close)
	for name, value := range s3test.Environment(server.URL) {
		t.Setenv(name, value)
	}
}

// initWithLog returns the config that init writes for path, and what it logs.
func initWithLog(ctx context.Context, t *testing.T, path string, set ...string) (cfg config.Config, log string) {
	o := Options{Model: "model", Data: []string{path}, Set: set}
	c, err := New(ctx, o, func(format string, args ...any) { log += fmt.Sprintf(format+"\n", args...) })
	must(t, err)
	defer c.Close()
	config.Bind(&cfg).Load("run.yaml", c.YAML())
	return cfg, log
}

// statsOfRun reads a local file with the settings of cfg.
func statsOfRun(ctx context.Context, t *testing.T, cfg config.Config, path string) data.Stats {
	cfg.Data.Path = []string{path}
	cfg, _ = resolve(t, cfg, 1)
	work := train.Work{Model: cfg.Model, Data: cfg.Data, Train: cfg.Train, SkipWeights: true}
	r, err := train.Check(ctx, work, train.RankEnv{}, device.Info{}, nil)
	must(t, err)
	defer r.Close()
	return r.Data.Stats
}

func TestSampledJobMatchesJobFromAllRows(t *testing.T) {
	testtier.Long(t)
	const count = 1500
	random := rand.New(rand.NewPCG(testtier.Seed(t), 0))
	enterTempDir(t)
	writeModel(t, "model", chatML)
	serveWorkingDir(t)
	limits := sample.Limits{Remote: 256 << 10, Local: 256 << 10, Sample: 160 << 10, Stream: 4 << 20}
	within := context.WithValue(t.Context(), sample.LimitsKey{}, limits)
	limits.Stream = limits.Remote
	beyond := context.WithValue(t.Context(), sample.LimitsKey{}, limits)
	for _, order := range []string{"sorted", "concatenated", "repeated"} {
		t.Run(order, func(t *testing.T) {
			if order != "sorted" {
				testtier.Full(t) // sorted rows mislead a sample the most
			}
			files := encodeRows(t, orderedRows(random, order, count))
			for name, content := range files {
				writeFile(t, order+"/"+name, content)
			}
			whole, _ := initWithLog(t.Context(), t, order+"/a.jsonl")
			want := statsOfRun(t.Context(), t, whole, order+"/a.jsonl")
			if !whole.Train.Task.HeldOut {
				t.Fatalf("%s: the job from all rows has no task", order)
			}
			for _, name := range slices.Sorted(maps.Keys(files)) {
				local := order + "/" + name
				path := []string{local, "s3://" + local}[random.IntN(2)]
				isSeekable := name == "a.jsonl"
				cfg, log := initWithLog(within, t, path)
				if strings.Contains(log, "warning: the sample") || strings.Contains(log, "data: streaming") == isSeekable {
					t.Errorf("%s: init logged:\n%s", path, log)
				}
				if !cfg.Train.Task.HeldOut || cfg.Data.BadRows != "skip" {
					t.Errorf("%s: train.task.held_out is %t, and data.bad_rows %s", path, cfg.Train.Task.HeldOut, cfg.Data.BadRows)
				}
				got := statsOfRun(t.Context(), t, cfg, local)
				if got.LeakedTask > want.LeakedTask || got.Truncated+got.Dropped > want.Truncated+want.Dropped+count/100 {
					t.Errorf("%s: the sampled job has %+v, and the job from all rows %+v", path, got, want)
				}
				if order == "sorted" && !isSeekable {
					if _, log := initWithLog(beyond, t, path); strings.Count(log, "warning: the sample of "+name) != 1 {
						t.Errorf("%s: beyond the bound for streaming, init logged:\n%s", path, log)
					}
				}
			}
		})
	}
}

func TestSampleOfLargeRowsChangesOnlyEstimates(t *testing.T) {
	testtier.Long(t)
	random := rand.New(rand.NewPCG(testtier.Seed(t), 0))
	enterTempDir(t)
	writeModel(t, "model", chatML)
	rows := orderedRows(random, "", 300)
	for i := range rows {
		for range 200 {
			rows[i].ID += fmt.Sprintf("%016x", random.Uint64())
		}
		rows[i].Completion += strings.Repeat(" Wait.", int(math.Exp(1+random.NormFloat64()/2)))
	}
	files := encodeRows(t, rows)
	sampled := context.WithValue(t.Context(), sample.LimitsKey{},
		sample.Limits{Remote: 256 << 10, Local: 256 << 10, Sample: 48 << 10, Stream: 4 << 20})
	// These follow from counts and lengths, or guard against the rows that were not read.
	mayDiffer := strings.Fields("sequence_length max_sequence_length max_completion_length max_prompt_length holdout holdout_by bad_rows long_rows empty_answers " +
		"epochs examples_per_step max_examples_per_step eval_every eval_packs lr warmup updates_per_rollout")
	for name, hasFewRows := range map[string]bool{"a.jsonl": true, "a.parquet": false, "a.jsonl.gz": false} {
		writeFile(t, name, files[name])
		for _, rewards := range [][]string{nil, {"answer"}} {
			var log string
			settings := func(ctx context.Context) (lines []string) {
				c, err := New(ctx, Options{Model: "model", Data: []string{name}, Rewards: rewards},
					func(format string, args ...any) { log += fmt.Sprintf(format+"\n", args...) })
				must(t, err)
				defer c.Close()
				for line := range strings.Lines(string(c.YAML())) {
					line, _, _ = strings.Cut(line, "#")
					line = strings.TrimSpace(line)
					if key, _, found := strings.Cut(line, ":"); found && !slices.Contains(mayDiffer, key) {
						lines = append(lines, line)
					}
				}
				return lines
			}
			want, got := settings(t.Context()), settings(sampled)
			if !slices.Equal(got, want) || !slices.Contains(got, "export_best: true") {
				t.Errorf("%s with rewards %q:\n got %q\nwant %q", name, rewards, got, want)
			}
			if strings.Contains(log, "the sample has only about") != hasFewRows || strings.Contains(log, "shuffle") {
				t.Errorf("%s: init logged:\n%s", name, log)
			}
		}
	}
}

// concatenatedTexts returns a text whose start has far fewer tokens per byte than its end, in each encoding by file name.
func concatenatedTexts(t *testing.T, random *rand.Rand) map[string]string {
	const lines = 12000
	var text, gz bytes.Buffer
	firstDense := lines * (40 + random.IntN(20)) / 100
	for i := range lines {
		words := strings.Repeat("<|im_start|>", 4)
		if i >= firstDense {
			words = strings.Repeat("港口é", 6)
		}
		fmt.Fprintf(&text, "%s %016x%016x\n", words, random.Uint64(), random.Uint64())
	}
	w := gzip.NewWriter(&gz)
	_, err := w.Write(text.Bytes())
	must(t, err)
	must(t, w.Close())
	wide, err := binary.Append(nil, binary.LittleEndian, utf16.Encode([]rune("\ufeff"+text.String())))
	must(t, err)
	return map[string]string{"a.txt": text.String(), "a.txt.gz": gz.String(), "utf16.txt": string(wide)}
}

func TestSampledTextEstimatesAllTokens(t *testing.T) {
	testtier.Long(t)
	enterTempDir(t)
	writeModel(t, "model", chatML)
	serveWorkingDir(t)
	files := concatenatedTexts(t, rand.New(rand.NewPCG(testtier.Seed(t), 0)))
	for name, content := range files {
		writeFile(t, "text/"+name, content)
	}
	cfg, _ := initWithLog(t.Context(), t, "text/a.txt")
	cfg.Data.Holdout = 0
	want := statsOfRun(t.Context(), t, cfg, "text/a.txt").TrainTokens
	limits := sample.Limits{Remote: 192 << 10, Local: 192 << 10, Sample: 64 << 10, Stream: 4 << 20}
	within := context.WithValue(t.Context(), sample.LimitsKey{}, limits)
	limits.Stream = limits.Remote
	beyond := context.WithValue(t.Context(), sample.LimitsKey{}, limits)
	for name := range files {
		ctx := sample.With(within, sample.New(within, 1, nil))
		sampled := statsOfRun(ctx, t, cfg, "text/"+name).TrainTokens
		if got := sample.ScaleOf(ctx).Train.Times(sampled); sampled > want*2/3 || got < want*97/100 || got > want*103/100 {
			t.Errorf("%s: estimated %d tokens from %d, want %d", name, got, sampled, want)
		}
		isSeekable := name == "a.txt"
		if _, log := initWithLog(within, t, "s3://text/"+name); strings.Contains(log, "the sample of") || strings.Contains(log, "data: streaming") == isSeekable {
			t.Errorf("%s: init logged:\n%s", name, log)
		}
		if _, log := initWithLog(beyond, t, "s3://text/"+name); strings.Contains(log, "has only the start of 1 file") == isSeekable {
			t.Errorf("%s: beyond the bound for streaming, init logged:\n%s", name, log)
		}
	}
}

func TestDeltaIcebergAndHudiTablesAreRefused(t *testing.T) {
	testtier.Long(t)
	enterTempDir(t)
	writeModel(t, "model", chatML)
	serveWorkingDir(t)
	rows := encodeRows(t, orderedRows(rand.New(rand.NewPCG(1, 1)), "", 30))["a.parquet"]
	for _, c := range []struct{ table, extra, below, want string }{
		{"delta", "_delta_log/10.checkpoint.parquet", "", "lake/delta is a Delta table"},
		{"delta", "_delta_log/0.json", "/data/*.parquet", "lake/delta is a Delta table"},
		{"iceberg", "metadata/v1.metadata.json", "", "lake/iceberg is an Iceberg table"},
		{"iceberg", "metadata/v2.metadata.json", "/data", "lake/iceberg is an Iceberg table"},
		{"hudi", ".hoodie/hoodie.properties", "/", "lake/hudi is a Hudi table"},
		{"spark", "_temporary/0/part-1.parquet", "/**/*.parquet", "skipping 1 file in _temporary/"},
	} {
		writeFile(t, "lake/"+c.table+"/data/part-0.parquet", rows)
		writeFile(t, "lake/"+c.table+"/"+c.extra, "no rows")
		for _, root := range []string{"lake/", "s3://lake/"} {
			path := root + c.table + c.below
			if c.table != "spark" {
				_, err := New(t.Context(), Options{Model: "model", Data: []string{path}}, func(string, ...any) {})
				if err == nil || !strings.Contains(err.Error(), c.want) || !strings.Contains(err.Error(), "add table_files to data.allow") {
					t.Errorf("%s: got the error %v, want %q", path, err, c.want)
				}
			}
			cfg, initLog := initWithLog(t.Context(), t, path, "data.allow=table_files")
			var planLog string
			report, err := preflight.New(t.Context(), &cfg, nil, 0, autoplan.Agent{}, func(format string, args ...any) {
				planLog += fmt.Sprintf(format+"\n", args...)
			})

			must(t, err)
			must(t, report.CheckData(t.Context()))
			for _, log := range []string{initLog, planLog} {
				if !strings.Contains(log, c.want) || strings.Count(log, "warning:") != 1 {
					t.Errorf("%s: want only a warning that %q, got:\n%s", cfg.Data.Path, c.want, log)
				}
			}
		}
	}
}
