package checkpoint

import (
	"os"
	"reflect"
	"strings"
	"testing"
)

func TestSpecificationNamesEveryManifestField(t *testing.T) {
	spec, err := os.ReadFile("README.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, field := range reflect.VisibleFields(reflect.TypeFor[Manifest]()) {
		name, _, _ := strings.Cut(field.Tag.Get("json"), ",")
		if name != "" && name != "-" && !strings.Contains(string(spec), "`"+name+"`") {
			t.Errorf("README.md does not describe the manifest's field %s", name)
		}
	}
}
