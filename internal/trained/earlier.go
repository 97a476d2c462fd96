package trained

import (
	"context"
	"path/filepath"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/data/rowdecode"
	"github.com/gofsdp/gofsdp/internal/storage/hfcache"
	"github.com/gofsdp/gofsdp/internal/storage/store"
)

// earlierReading is how an earlier stage reads rows whose answers a later one cannot find. It is zero if none does.
type earlierReading struct {
	stage    Model
	template rowdecode.Template // without the instruction
	// otherTask says that a supervised stage has followed, whose prompts are for other rows. DPO and GRPO go on with their base's task.
	otherTask bool
}

// previousStage returns the model from which the run of m started. Its Run is nil if that is not known.
// A relative path is from the run's working directory, which is this one or else a parent of the run directory.
func (m Model) previousStage(ctx context.Context) (earlier Model) {
	name := m.Run.Model
	if store.IsURI(name) {
		return Model{}
	}
	if dir, err := filepath.Abs(m.ConfigFile); err == nil && !filepath.IsAbs(name) && !store.IsURI(m.ConfigFile) {
		for !hfcache.Exists(name) && dir != filepath.Dir(dir) {
			dir = filepath.Dir(dir)
			name = filepath.Join(dir, m.Run.Model)
		}
	}
	earlier.Record, earlier.Recorded = ReadRecord(name)
	earlier.readRun(ctx, name, 1)
	return earlier
}

// Datasets returns the training data of all stages whose run directories are known.
func (m Model) Datasets(ctx context.Context) (all []data.Settings) {
	for stages := 0; stages < maxStages && m.Run != nil; stages++ {
		all, m = append(all, m.Run.Data.Datasets()...), m.previousStage(ctx)
	}
	return all
}

// readingFor finds the latest stage of m that can read the rows, if run, which starts from m, cannot find their answers.
// A first stage's test file lacks the pairs of a DPO stage.
func (m Model) readingFor(ctx context.Context, rows data.Settings, run config.Config) earlierReading {
	if m.Run == nil || len(run.Data.Sources) > 0 {
		return earlierReading{}
	}
	d := readDatasets(ctx, config.Config{Data: rows})[0]
	canRead := func(t rowdecode.Template) bool {
		return d.hasColumns(t.Prompt + t.Completion + t.Chosen + t.Rejected + t.Text)
	}
	if own := run.Data.Template; d.table == nil || canRead(own) || !own.IsSet() && d.layout().Answers != nil {
		return earlierReading{}
	}
	otherTask := run.Train.Supervised()
	for stages := 0; stages < maxStages && m.Run != nil; stages++ {
		if t := m.Run.Data.Template; t.Completion+t.Chosen != "" && canRead(t) {
			t = withoutInstruction(t)
			if !otherTask && t.Prompt != "" && d.hasColumns(run.Data.Template.Prompt) {
				t.Prompt = run.Data.Template.Prompt
			}
			return earlierReading{m, t, otherTask}
		}
		otherTask = otherTask || m.Run.Train.Supervised()
		m = m.previousStage(ctx)
	}
	return earlierReading{}
}
