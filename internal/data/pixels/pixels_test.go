package pixels

import (
	"bytes"
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"encoding/json"
	"flag"
	"fmt"
	"hash/crc32"
	"image"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
)

var goldenDir = flag.String("golden", "testdata", "the output of tools/golden/pixels/make.py")

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func wantError(t *testing.T, name string, err error, want string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("%s: got %v, want an error with %q", name, err, want)
	}
}

func readGolden(t testing.TB, name string) []byte {
	content, err := os.ReadFile(filepath.Join(*goldenDir, name))
	must(t, err)
	return content
}

func decodeUpright(file []byte) (out *rgb, err error) {
	err = decode(file, func(h header, m image.Image) error {
		out = h.resized(m, h.width, h.height)
		return nil
	})
	return out, err
}

// Decoding is compared with Pillow's. The patches of Pillow's pixels must then have transformers' bits.
func TestPixelsMatchTransformers(t *testing.T) {
	var golden struct {
		Processors []json.RawMessage
		Images     []struct {
			File    string
			Patches []string
		}
	}
	must(t, json.Unmarshal(readGolden(t, "golden.json"), &golden))
	for _, c := range golden.Images {
		t.Run(c.File, func(t *testing.T) {
			file, reference := readGolden(t, c.File), readGolden(t, c.File+".want.png")
			got, err := decodeUpright(file)
			must(t, err)
			want, err := decodeUpright(reference)
			must(t, err)
			width, height, err := Size(file)
			must(t, err)
			if got.width != want.width || got.height != want.height || width != want.width || height != want.height {
				t.Fatalf("decoded %dx%d, Size gives %dx%d, want %dx%d", got.width, got.height, width, height, want.width, want.height)
			}
			largest, sum, tolerance := 0, 0, 4
			for i, v := range got.pix {
				d := int(max(v, want.pix[i]) - min(v, want.pix[i]))
				largest, sum = max(largest, d), sum+d
			}
			if filepath.Ext(c.File) == ".png" || strings.Contains(c.File, "lossless") {
				tolerance = 0
			}
			mean := float64(sum) / float64(len(got.pix))
			t.Logf("differences from Pillow: mean %.3f, largest %d", mean, largest)
			if largest > tolerance || mean > 0.5 {
				t.Errorf("the tolerance is %d", tolerance)
			}
			for i, config := range golden.Processors {
				p, err := parseProcessor(config)
				must(t, err)
				rows, columns, err := p.Grid(width, height)
				must(t, err)
				patches := make([]float32, rows*columns*p.tokenSide()*p.tokenSide()*3*p.TemporalPatchSize)
				must(t, p.Patches(patches, reference))
				h := sha256.New()
				must(t, binary.Write(h, binary.LittleEndian, patches))
				if got := fmt.Sprintf("%dx%d %.8x", rows*p.MergeSize, columns*p.MergeSize, h.Sum(nil)); got != c.Patches[i] {
					t.Errorf("processor %d: grid and hash are %s, want %s", i, got, c.Patches[i])
				}
			}
		})
	}
}

var published = Processor{
	PatchSize:         16,
	MergeSize:         2,
	TemporalPatchSize: 2,
	MinPixels:         65536,
	MaxPixels:         16777216,
	Std:               [3]float64{1, 1, 1},
}

func TestGrid(t *testing.T) {
	for _, c := range []struct{ maxTokens, width, height, rows, columns int }{
		{1024, 336, 368, 12, 10}, // ties go to even
		{1024, 2480, 3508, 38, 26},
		{1 << 62, 8000, 6000, 110, 147}, // the model's own limit
		{1024, 8, 8, 8, 8},
		{4, 8, 8, 2, 2},
		{4, 4000, 20, 1, 28},
	} {
		rows, columns, err := published.WithMaxTokens(c.maxTokens).Grid(c.width, c.height)
		if err != nil || rows != c.rows || columns != c.columns {
			t.Errorf("%+v: got %d rows, %d columns, %v", c, rows, columns, err)
		}
	}
	_, _, err := published.Grid(1, 201)
	wantError(t, "narrow", err, "aspect ratio above 200")
}

// withPNGSize returns a PNG file whose header claims another size.
func withPNGSize(file []byte, width, height uint32) []byte {
	file = slices.Clone(file)
	binary.BigEndian.PutUint32(file[16:], width)
	binary.BigEndian.PutUint32(file[20:], height)
	binary.BigEndian.PutUint32(file[29:], crc32.ChecksumIEEE(file[12:29]))
	return file
}

func TestBadImages(t *testing.T) {
	png := readGolden(t, "rgb.png")
	for want, file := range map[string][]byte{
		"is empty":               nil,
		"GIF image is damaged":   []byte("GIF89a"),
		"git lfs pull":           []byte("version https://git-lfs.github.com/spec/v1\n"),
		"limit of 64 megapixels": withPNGSize(png, 10000, 10000),
		"limit of 64 MiB":        make([]byte, maxFileBytes+1),
		"PNG image is damaged":   png[:20],
	} {
		_, _, err := Size(file)
		wantError(t, "Size", err, want)
		wantError(t, "Verify", Verify(file), want)
	}
	for _, name := range []string{"rgb.png", "420.jpg", "lossy.webp", "lossless.webp"} {
		file := readGolden(t, name)
		must(t, Verify(file))
		wantError(t, name, Verify(file[:len(file)-40]), "image is damaged")
	}
}

func TestResolveStaysBelowRoot(t *testing.T) {
	dir, err := filepath.EvalSymlinks(t.TempDir())
	must(t, err)
	root := filepath.Join(dir, "root")
	inside := filepath.Join(dir, "root", "in", "a.png")
	outside := filepath.Join(dir, "root2.png")
	must(t, os.MkdirAll(filepath.Dir(inside), 0o777))
	must(t, os.WriteFile(inside, nil, 0o666))
	must(t, os.WriteFile(outside, nil, 0o666))
	for link, target := range map[string]string{"root/good": inside, "root/bad": outside, "root/up": "..", "alias": root} {
		must(t, os.Symlink(target, filepath.Join(dir, link)))
	}
	for _, root := range []string{root, filepath.Join(dir, "alias")} {
		for _, name := range []string{"in/a.png", "./in/../in/a.png", `in\a.png`, "good", inside, "file://" + inside} {
			if path, err := Resolve(root, name); err != nil || path != inside {
				t.Errorf("%s: got %s, %v", name, path, err)
			}
		}
		for name, want := range map[string]string{
			"../root2.png": "outside", `..\root2.png`: "outside", outside: "outside", "bad": "outside", "up/root2.png": "outside",
			"b.png": "does not exist", "https://example.invalid/a.png": "not fetched", strings.Repeat("A", 5000): "data URL",
		} {
			_, err := Resolve(root, name)
			wantError(t, name, err, want)
		}
	}
}

func TestReadFileChecksBeforeReading(t *testing.T) {
	pipe, large := filepath.Join(t.TempDir(), "pipe"), filepath.Join(t.TempDir(), "large")
	must(t, syscall.Mkfifo(pipe, 0o666))
	must(t, os.WriteFile(large, nil, 0o666))
	must(t, os.Truncate(large, maxFileBytes+1))
	for path, want := range map[string]string{pipe: "not a regular file", large: "limit of 64 MiB"} {
		_, err := ReadFile(path)
		wantError(t, path, err, want)
	}
}

func TestDecodeDataURL(t *testing.T) {
	file := readGolden(t, "420.jpg")
	standard := base64.StdEncoding.EncodeToString(file)
	for _, encoded := range []string{standard, standard[:76] + "\r\n" + standard[76:] + "\n", base64.RawURLEncoding.EncodeToString(file)} {
		if got, err := DecodeDataURL("data:image/png;base64," + encoded); err != nil || !bytes.Equal(got, file) {
			t.Errorf("got %d bytes, %v", len(got), err)
		}
	}
	for url, want := range map[string]string{"data:image/svg+xml,<svg/>": "not in base64", "data:;base64,A?": "damaged"} {
		_, err := DecodeDataURL(url)
		wantError(t, url, err, want)
	}
}

func TestProcessorFiles(t *testing.T) {
	dir := t.TempDir()
	_, err := LoadProcessor(dir)
	wantError(t, "no file", err, "has no preprocessor_config.json")
	for _, step := range []struct {
		name, content string
		patchSize     int
	}{
		{"preprocessor_config.json", `{"patch_size": 16, "max_pixels": 99999, "size": {"shortest_edge": 65536, "longest_edge": 5}}`, 16},
		{"processor_config.json", `{"processor_class": "Qwen3VLProcessor"}`, 16},
		{"processor_config.json", `{"image_processor": {"patch_size": 8, "min_pixels": 65536, "max_pixels": 99999}}`, 8},
	} {
		must(t, os.WriteFile(filepath.Join(dir, step.name), []byte(step.content), 0o666))
		p, err := LoadProcessor(dir)
		if err != nil || p.PatchSize != step.patchSize || p.MinPixels != 65536 || p.MaxPixels != 99999 {
			t.Fatalf("%s: got %+v, %v", step.content, p, err)
		}
		limited, export := p.WithMaxTokens(9), t.TempDir()
		files, err := limited.FilesWithLimits(os.ReadFile, dir)
		must(t, err)
		if got := string(files["preprocessor_config.json"]); !strings.Contains(got, `"max_pixels"`) {
			t.Errorf("the export lacks max_pixels: %s", got)
		}
		for name, content := range files {
			must(t, os.WriteFile(filepath.Join(export, name), content, 0o666))
		}
		if exported, err := LoadProcessor(export); err != nil || exported != limited ||
			limited.MaxPixels != 36*step.patchSize*step.patchSize {
			t.Errorf("%s: exported %+v, %v; want %+v", step.content, exported, err, limited)
		}
	}
	for config, want := range map[string]string{
		`{"resample": 2}`: "resample", `{"patch_size": 0}`: "patch_size", `{"image_std": [1]}`: "image_std",
		`{"image_processor_type": "CLIPImageProcessor"}`: "not supported", `{"max_pixels": -1}`: "positive",
	} {
		_, err := parseProcessor([]byte(config))
		wantError(t, config, err, want)
	}
}

// Whatever decodes has the size that its header gave, since that decides the number of tokens.
func FuzzDecode(f *testing.F) {
	for _, name := range []string{"exif6.png", "palette-alpha.png", "exif6.jpg", "progressive.jpg", "cmyk.jpg", "exif7.webp", "lossless.webp", "lossy-alpha.webp"} {
		f.Add(readGolden(f, name))
	}
	f.Fuzz(func(t *testing.T, file []byte) {
		width, height, err := Size(file)
		if err != nil || width*height > 1<<16 {
			return
		}
		m, err := decodeUpright(file)
		if err != nil {
			return
		}
		if m.width != width || m.height != height {
			t.Fatalf("decoded %dx%d, but Size gives %dx%d", m.width, m.height, width, height)
		}
		m.resize(8, 12)
	})
}

func TestResolveFollowsLinksIntoOwnHubCache(t *testing.T) {
	t.Chdir(t.TempDir())
	const snapshot = "hub/datasets--a--b/snapshots/c"
	for _, c := range []struct {
		root, target string
		allowed      bool
	}{
		{snapshot, "hub/datasets--a--b/blobs/1", true},
		{snapshot, "hub/blobs/02/2", true},
		{snapshot + "/images", "hub/blobs/ff/3", true},
		{snapshot, "hub/datasets--x--y/blobs/4", false},
		{snapshot, "other/blobs/02/5", false},
		{snapshot, "hub/private/02/6", false},
		{"hub/datasets--a--b/plain", "hub/blobs/02/7", false},
	} {
		target, _ := filepath.Abs(c.target)
		name := filepath.Base(target) + ".png"
		must(t, os.MkdirAll(c.root, 0o777))
		must(t, os.MkdirAll(filepath.Dir(target), 0o777))
		must(t, os.WriteFile(target, nil, 0o666))
		must(t, os.Symlink(target, filepath.Join(c.root, name)))
		if _, err := Resolve(c.root, name); (err == nil) != c.allowed {
			t.Errorf("%+v: got %v", c, err)
		}
	}
}
