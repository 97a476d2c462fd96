package modelcard

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/record"
)

func TestCardsKeepAllStagesButNoUserNotes(t *testing.T) {
	dir, card := t.TempDir(), ""
	for stage := 1; stage <= 3; stage++ {
		rec := &record.Run{ExportedStep: stage, EarlierStages: ReadStages(dir, "")}
		settings := map[string]string{"data.path": fmt.Sprintf("[hf://datasets/acme/set%d]", stage), "train.lr": fmt.Sprint(stage, "e-05")}
		card = string(render(Full, Base{}, Describe(settings, rec))["README.md"])
		edited := strings.Replace(card, "## Data\n", "## Data\nTrained on /private/rows\n", 1) + "A private note.\n- Warning: <b>private</b>\n"
		if err := os.WriteFile(filepath.Join(dir, "README.md"), []byte(edited), 0o666); err != nil {
			t.Fatal(err)
		}
	}
	rest := card
	for _, want := range []string{"- acme/set1", "- acme/set2", "- acme/set3", "## Stage 1", "acme/set1", "1e-05", "ended with step 1", "## Stage 2", "acme/set2", "2e-05", "## Data", "acme/set3", "3e-05"} {
		var found bool
		if _, rest, found = strings.Cut(rest, want); !found {
			t.Fatalf("%q is missing or out of order:\n%s", want, card)
		}
	}
	if strings.Contains(card, "private") {
		t.Errorf("a user's note was copied:\n%s", card)
	}
}
