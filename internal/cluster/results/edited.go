package results

import (
	"os"
	"path/filepath"

	"github.com/gofsdp/gofsdp/internal/export/serving"
)

// isEdited reports whether the user has changed the local copy of a serving file, which a fetch then keeps.
func (m *Mirror) isEdited(f File) bool {
	if f.Name != serving.GuideFile && f.Name != serving.Modelfile {
		return false
	}
	content, err := os.ReadFile(filepath.Join(m.Dir, f.Name))
	return err == nil && serving.IsEdited(f.Name, content)
}
