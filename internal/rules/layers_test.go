package rules

import (
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// layers lists the folders from the top down. Outside tests, a folder imports only later ones.
var layers = []struct {
	name    string
	folders []string
}{
	{"Commands", []string{"cmd", "gpucheck", "bench", "deploy", "ray"}},
	{"Runs", []string{"runner", "internal/run", "doctor", "internal/planner", "internal/remote", "config", "launcher"}},
	{"Training", []string{"train", "internal/training"}},
	{"Models and data", []string{"internal/modelfile", "data", "checkpoint", "internal/layout", "fsdp", "internal/vision", "model", "internal/visionfamily", "internal/lora"}},
	{"Devices", []string{"nccl", "collective", "cuda", "cpu", "internal/opcheck", "internal/kernel", "internal/numformat", "device"}},
	{"Files and utilities", []string{"record", "safetensors", "internal/dataformat", "internal/base"}},
}

// folderOf returns a package's top folder, or its folder directly under internal.
func folderOf(dir string) string {
	names := strings.Split(dir, "/")
	if names[0] == "internal" && len(names) > 1 {
		return path.Join(names[:2]...)
	}
	return names[0]
}

// checkLayers returns why one package may not import another, or "".
func checkLayers(importer, imported string) string {
	var order []string
	for _, layer := range layers {
		order = append(order, layer.folders...)
	}
	from, to := folderOf(importer), folderOf(imported)
	for _, folder := range []string{from, to} {
		if !slices.Contains(order, folder) {
			return folder + " is in no layer; move it into an existing folder, or add it to layers"
		}
	}
	if slices.Index(order, to) < slices.Index(order, from) {
		return fmt.Sprintf("%s is above %s; move the shared code to a lower folder", to, from)
	}
	return ""
}

func TestImportsFollowLayers(t *testing.T) {
	for _, f := range sourceFiles(t) {
		if f.isTest() || slices.Contains(testOnlyParts, f.part()) {
			continue
		}
		for _, imp := range f.imports {
			if dir, own := strings.CutPrefix(imp.path, module+"/"); own {
				if why := checkLayers(path.Dir(f.path), dir); why != "" {
					t.Errorf("%s:%d: imports %s: %s", f.path, imp.line, dir, why)
				}
			}
		}
	}
}

func TestCheckLayers(t *testing.T) {
	for _, c := range []struct{ importer, imported, want string }{
		{"train/internal/task", "internal/training/score", ""},
		{"internal/run/report", "internal/run/losswatch", ""},
		{"train", "internal/run/losswatch", "internal/run is above train"},
		{"model", "fsdp", "fsdp is above model"},
		{"train", "internal/other", "internal/other is in no layer"},
	} {
		if got := checkLayers(c.importer, c.imported); (got == "") != (c.want == "") || !strings.HasPrefix(got, c.want) {
			t.Errorf("%s importing %s: got %q, want %q", c.importer, c.imported, got, c.want)
		}
	}
}

func TestArchitectureIsOrderedByLayer(t *testing.T) {
	rest := markdownPages(t)["docs/dev/architecture.md"]
	for _, layer := range layers {
		_, rest, _ = strings.Cut(rest, "| "+layer.name+" |")
		row, _, _ := strings.Cut(rest, "\n")
		for _, folder := range layer.folders {
			at := regexp.MustCompile("`" + folder + "[`/]").FindStringIndex(row)
			if at == nil {
				t.Fatalf("docs/dev/architecture.md: the row %q lacks %s, or is out of order", layer.name, folder)
			}
			row = row[at[1]:]
		}
	}
}
