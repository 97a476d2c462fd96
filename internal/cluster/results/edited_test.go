package results

import (
	"io"
	"testing"

	"github.com/gofsdp/gofsdp/internal/export/serving"
)

func TestFetchKeepsEditedServingFiles(t *testing.T) {
	_, remote := serve(t, map[string]string{serving.GuideFile: "new", serving.Modelfile: "new"})
	m := openMirror(t)
	writeTree(t, m.Dir, map[string]string{
		serving.GuideFile: string(serving.Files(serving.Model{})[serving.GuideFile]), serving.Modelfile: "edited",
	})
	_, err := m.Fetch(t.Context(), remote, false, io.Discard)
	check(t, err)
	expectTree(t, m.Dir, map[string]string{serving.GuideFile: "new", serving.Modelfile: "edited"})
}
