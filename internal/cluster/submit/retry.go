package submit

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/storage/store"
)

// withEarlierFailure adds the recorded failure of a run to err, which rejected its resume.
// KubeRay retries every failure and reports only the last, which would hide the cause.
func withEarlierFailure(ctx context.Context, run config.Run, err error) error {
	if run.Name == "" || exit.Code(ctx, err) != exit.Usage {
		return err
	}
	content, _ := store.ReadFile(ctx, store.Join(run.StoragePath, run.Name, "run.json"))
	var earlier struct{ Outcome record.Outcome }
	if json.Unmarshal(content, &earlier) != nil || earlier.Outcome.State != record.Failed {
		return err
	}
	return errors.Join(err, fmt.Errorf("the previous launch of this run failed: %s", earlier.Outcome.Reason))
}
