package workload

import (
	"encoding/base64"
	"fmt"
	"net/http/httptest"
	"os"
	"strings"
	"testing"

	"github.com/parquet-go/parquet-go"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/deploy"
	"github.com/gofsdp/gofsdp/internal/preflight/inputs"
	"github.com/gofsdp/gofsdp/internal/storage/hub/hubtest"
	"github.com/gofsdp/gofsdp/internal/testutil/hubmodel"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// TestParquetIsSizedByColumns uses files without a card or metadata of features, locally and on the Hub.
func TestParquetIsSizedByColumns(t *testing.T) {
	testtier.Long(t)
	inProject(t, nil)
	var h hubtest.Hub
	server := httptest.NewServer(&h)
	defer server.Close()
	t.Setenv("HF_ENDPOINT", server.URL)
	t.Setenv("HF_HUB_OFFLINE", "0")
	type row struct {
		Image struct{ Bytes []byte }
		Page  struct {
			Scans []string `parquet:",list"`
			Text  string
		}
	}
	for i, c := range []struct {
		column string
		fill   func(r *row, png []byte, encoded string)
		copied bool // and not tokenized
	}{
		{"", func(r *row, png []byte, _ string) { r.Image.Bytes = png }, true},
		{"Image", func(r *row, png []byte, _ string) { r.Image.Bytes = png }, true},
		{"Page.Scans", func(r *row, _ []byte, encoded string) { r.Page.Scans = []string{encoded} }, true},
		{"Page.Scans", func(r *row, _ []byte, encoded string) { r.Page.Text = encoded }, false},
	} {
		rows := make([]row, 100)
		for j := range rows {
			png := hubmodel.PNG(100, 100, uint64(j))
			c.fill(&rows[j], png, base64.StdEncoding.EncodeToString(png))
		}
		dir := fmt.Sprint("set", i)
		if err := os.Mkdir(dir, 0o777); err != nil {
			t.Fatal(err)
		}
		if err := parquet.WriteFile(dir+"/train.parquet", rows, parquet.SkipPageBounds("Image", "Bytes"),
			parquet.SkipPageBounds("Page", "Text"), parquet.SkipPageBounds("Page", "Scans", "list", "element")); err != nil {
			t.Fatal(err)
		}
		if _, err := h.AddDataset("acme/"+dir, dir, ""); err != nil {
			t.Fatal(err)
		}
		for _, path := range []string{dir, "hf://datasets/acme/" + dir} {
			var cfg config.Config
			b := config.Bind(&cfg)
			b.Set("data.path=" + path)
			b.Set("data.images.column=" + c.column)
			if _, err := inputs.HubDatasets(t.Context(), &cfg); err != nil { // measureInputs itself is offline
				t.Fatal(err)
			}
			local := LocalFiles(&cfg, deploy.Options{}, nil)
			size := measureInputs(&cfg, deploy.Options{}, local, nil)
			ratio := float64(size.estimated) / float64(size.hubData+local.Bytes())
			if ok := c.copied && ratio >= 1 && ratio < 1.25 || !c.copied && ratio > 7.5 && ratio <= 8; !ok {
				t.Errorf("%s: the cache has %.2f times the file's size", path, ratio)
			}
		}
	}
}

func TestImageColumnSizesHubDatasetWithoutFooters(t *testing.T) {
	const repo = "hub/datasets--owner--scans/"
	commit := strings.Repeat("a", 40)
	inProject(t, map[string]string{
		repo + "refs/main": commit,
		repo + "trees/" + commit + ".json": fmt.Sprintf(`{"format_version": 1, "files": {"train.parquet": {"size": %d, "blob_id": %q}}}`,
			24<<30, commit),
	})
	m, err := render("model: tiny\ndata: {path: ['hf://datasets/owner/scans'], images: {column: scan}}\nscaling: {device: cpu}",
		deploy.Options{})
	if err != nil || !strings.Contains(string(m.YAML), "ephemeral-storage: 53Gi") {
		t.Errorf("got %v and:\n%s", err, m.YAML)
	}
}
