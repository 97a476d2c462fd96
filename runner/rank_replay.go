package runner

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"

	"github.com/gofsdp/gofsdp/internal/checkpoint"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/train"
)

// limitReplay returns s with replay limited to the replies that the checkpoint has.
func (p *resumePoint) limitReplay(s data.Settings) data.Settings {
	if p.skippedReplay(s) {
		s.Replay = 0
	}
	var replies map[string]json.RawMessage
	_ = json.Unmarshal(p.Replay, &replies) // a checkpoint may have none
	s.ReplayKeys = slices.Sorted(maps.Keys(replies))
	return s
}

// skippedReplay reports whether the checkpoint was trained without the replay that s asks for.
// v0.8.0 skipped it for any model that seemed unable to chat.
func (p *resumePoint) skippedReplay(s data.Settings) bool {
	return s.Replay > 0 && p.Replay == nil && p.Settings["data.replay"] == fmt.Sprint(s.Replay)
}

func (r *preparedRank) saveReplay(s *savedState) {
	s.Replay = r.run.Forgetting.ReplayState()
	s.ReplayWarning = r.rec.Data.ReplayWarning
}

func (r *preparedRank) restoreReplay(m *checkpoint.Manifest, _ tensorReader, to *train.Resume) {
	to.Replay = m.Replay
	warning := m.ReplayWarning
	if r.spec.Resume.skippedReplay(r.cfg.Data) {
		warning = cmp.Or(warning, "data.replay has no effect, because the checkpoint was trained without it; start a new run to use it")
	}
	if warning != "" {
		r.rec.Data.ReplayWarning = warning
		r.printLine("warning: %s", warning)
	}
}
