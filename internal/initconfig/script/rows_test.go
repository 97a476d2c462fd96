package script

import (
	"os"
	"path/filepath"
	"testing"
)

func TestHasTokenReadsOnlyListsOfIDs(t *testing.T) {
	r := Result{Rows: t.TempDir()}
	rows := `{"input_ids":[1,27],"labels":[-100,27],"scores":[3]}` + "\n" + `{"prompt":"[7]","user_ids":"7","rejected_ids":[5]}` + "\n"
	if err := os.WriteFile(filepath.Join(r.Rows, ValidationFile), []byte(rows), 0o600); err != nil {
		t.Fatal(err)
	}
	for id, want := range map[int32]bool{27: true, 5: true, 3: false, 7: false} {
		if got, err := r.HasToken(id); got != want || err != nil {
			t.Errorf("HasToken(%d) = %t, %v, want %t", id, got, err, want)
		}
	}
}
