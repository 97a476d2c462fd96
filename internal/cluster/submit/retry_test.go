package submit

import (
	"errors"
	"path/filepath"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/record"
)

func TestRejectedRetryReportsEarlierFailure(t *testing.T) {
	run, rec := config.Run{StoragePath: t.TempDir(), Name: "run"}, record.NewRun()
	rec.End(record.OutcomeOf(exit.Failure, "accuracy too low"))
	dir, err := record.Create(filepath.Join(run.StoragePath, run.Name))
	if err == nil {
		err = dir.WriteRun(rec)
	}
	if err != nil {
		t.Fatal(err)
	}
	err = withEarlierFailure(t.Context(), run, exit.User(errors.New("not empty")))
	if exit.Code(t.Context(), err) != exit.Usage || !strings.HasSuffix(err.Error(), "failed: accuracy too low") {
		t.Error(err)
	}
}
