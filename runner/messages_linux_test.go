package runner

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"math"
	"net/http/httptest"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/gofsdp/gofsdp/internal/checkpoint"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/storage/hub/hubtest"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
	"github.com/gofsdp/gofsdp/launcher"
)

// echoSession answers each exchange as if all ranks but the last had sent the same part. The last has nothing to say.
type echoSession struct {
	localSession
	world               int
	maxPart, maxMessage int
}

func (s *echoSession) Exchange(_ context.Context, _ string, part []byte) ([][]byte, error) {
	s.maxPart = max(s.maxPart, len(part))
	s.maxMessage = max(s.maxMessage, s.world*len(part))
	return append(slices.Repeat([][]byte{part}, s.world-1), []byte{0}), nil
}

func TestExchangeStaysWithinMessageLimits(t *testing.T) {
	for _, c := range []struct{ world, size int }{
		{2, 0}, {2, launcher.MaxValue - 1}, {2, launcher.MaxValue}, {2, 3 << 20}, {512, 70_000}, {4096, 5000},
	} {
		s := &echoSession{world: c.world}
		value := bytes.Repeat([]byte{1, 0, 0, 1, 1, 2, 3}, c.size)[:c.size]
		all, err := exchangeInParts(&rank{session: s, start: launcher.Start{World: c.world}}, "key", value)
		must(t, err)
		if !bytes.Equal(all[c.world-2], value) || len(all[c.world-1]) > 0 || s.maxPart > launcher.MaxValue || s.maxMessage > maxRoundBytes {
			t.Errorf("%+v: got %d bytes, in parts of %d and messages of %d", c, len(all[0]), s.maxPart, s.maxMessage)
		}
	}
}

func TestLargeEventArrivesWhole(t *testing.T) {
	large := strings.Repeat("€", maxEventPart)
	got := map[int][]string{}
	receive := joinParts(func(rank int, encoded []byte) { got[rank] = append(got[rank], string(encoded)) })
	for _, sent := range []string{large, "small"} {
		must(t, reportInParts([]byte(sent), func(kind, part string) error {
			if len(part) > maxEventPart || !utf8.ValidString(part) {
				t.Errorf("a part of %d bytes is too long, or not UTF-8", len(part))
			}
			receive(0, kind, part)
			receive(1, eventEnd, "other")
			return nil
		}))
	}
	if !slices.Equal(got[0], []string{large, "small"}) || got[1][0] != "other" {
		t.Errorf("got the events %.20q", got[0])
	}
}

// Qwen3-235B-A22B has 94 blocks of 2.49e9 parameters, and each of 512 ranks saves three states of each.
func TestStartMessageDoesNotGrowWithCheckpoint(t *testing.T) {
	testtier.Long(t)
	const ranks, blocks, shardLen = 512, 94, 2_487_755_008 / 512
	s := &spec{Config: testConfig(t, "")}
	s.Resume.Step = 1
	for rank := range ranks {
		f := checkpoint.File{Name: checkpoint.ShardName(rank)}
		for i := range 3 * blocks {
			f.Ranges = append(f.Ranges, checkpoint.Range{
				Tensor: fmt.Sprintf("%smodel.layers.%d.mlp.experts.gate_up_proj", checkpoint.States[i/blocks], i%blocks),
				First:  rank * shardLen, Len: shardLen, Offset: 4 * shardLen * int64(i),
				CRC: slices.Repeat([]uint32{math.MaxUint32}, shardLen/checkpoint.BlockLen+1),
			})
		}
		s.Resume.Files = append(s.Resume.Files, f)
	}
	start, err := s.encode()
	must(t, err)
	manifest, err := json.Marshal(s.Resume)
	must(t, err)
	t.Logf("the manifest has %d bytes, and the start message %d for each rank", len(manifest), len(start))
	if len(start) > launcher.MaxValue {
		t.Errorf("the start message has %d bytes for each rank", len(start))
	}
}

// The files' paths exceed the limit of an exchange.
func TestHubDatasetOfManyFilesOnSeveralRanks(t *testing.T) {
	testtier.Long(t)
	files := 300
	if testtier.IsFull() {
		files = 20_000
	}
	var repository hubtest.Hub
	server := httptest.NewServer(&repository)
	defer server.Close()
	for name, value := range map[string]string{"HF_ENDPOINT": server.URL, "HF_HOME": t.TempDir(), "HF_HUB_CACHE": "", "HF_HUB_OFFLINE": "", "HF_TOKEN": ""} {
		t.Setenv(name, value)
	}
	dir := t.TempDir()
	for i := range files {
		writeFile(t, filepath.Join(dir, fmt.Sprintf("train-%0100d.jsonl", i)), fmt.Sprintf(`{"text": "the %d cats and the old dogs run"}`+"\n", i))
	}
	_, err := repository.AddDataset("demo/many", dir, "")
	must(t, err)
	r := mustTrain(t, testConfig(t, newInputs(t), "data.path=hf://datasets/demo/many", "data.include=*.jsonl", "data.holdout=0", "scaling.num_workers=2"))
	if got := r.Record.Data.Documents; got != record.Known(int64(files)) {
		t.Errorf("trained on %v documents, want %d", got, files)
	}
}
