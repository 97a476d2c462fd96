package bundle

import (
	"debug/elf"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/base/version"
	"github.com/gofsdp/gofsdp/internal/preflight/bundle/bundletest"
)

const defaultImage = "public.ecr.aws/deep-learning-containers/ray:train-ml-cuda-v1.1.0"

func TestBinaryMustSuitTarget(t *testing.T) {
	t.Chdir(t.TempDir())
	type binary = bundletest.Program
	gpus := &Target{GPUs: true, Image: defaultImage}
	cpus := &Target{Image: defaultImage}
	custom := &Target{GPUs: true, Image: "mine:1"}
	noCgo, musl := binary{Setting: "CGO_ENABLED=0", Loader: "none"}, binary{Loader: "/lib/ld-musl-x86_64.so.1"}
	for _, c := range []struct {
		binary binary
		target *Target
		want   string
	}{
		{binary{}, gpus, ""},
		{binary{}, nil, ""},
		{binary{Setting: "-tags=sim"}, gpus, ""},
		{binary{Setting: "-buildmode=pie"}, gpus, ""},
		{binary{Modules: "mod\texample.com/trainer\tv1.0.0\t\ndep\t" + modulePath + "\t" + version.Running(nil).Version + "\th1:x"}, gpus, ""},
		{binary{Modules: "mod\texample.com/other\tv1.0.0\t"}, nil, "error: b is not gofsdp"},
		{binary{Machine: elf.EM_AARCH64}, nil, "error: b is not a linux/amd64"},
		{binary{Setting: "GOOS=freebsd"}, nil, "error: b is not a linux/amd64"},
		{binary{Setting: "-buildmode=c-shared"}, nil, "error: b is not a linux/amd64"},
		{noCgo, gpus, "error: b was built without cgo"},
		{noCgo, custom, "error: b was built without cgo"},
		{noCgo, cpus, ""},
		{noCgo, &Target{}, ""},
		{noCgo, nil, "b was built without cgo"},
		{binary{Loader: "none"}, gpus, "error: b is linked statically"},
		{musl, cpus, "error: b needs the loader /lib/ld-musl"},
		{musl, custom, "b needs the loader /lib/ld-musl"},
	} {
		_, warnings, err := findBinary(write(t, "b", string(c.binary.Bytes())), c.target)
		got := strings.Join(warnings, "\n")
		if err != nil {
			got = fmt.Sprint("error: ", err)
		}
		if !strings.HasPrefix(got, c.want) || (got == "") != (c.want == "") {
			t.Errorf("%+v on %+v: got %q, want %q", c.binary, c.target, got, c.want)
		}
	}
	if _, _, err := findBinary(write(t, "b", gofsdp[:len(gofsdp)-1]), nil); err == nil {
		t.Error("a truncated binary was accepted")
	}
}

func TestClientFindsSiblingBinary(t *testing.T) {
	at := func(commit string) string {
		return string(bundletest.Program{Setting: "vcs.revision=" + commit}.Bytes())
	}
	const machO = "\xcf\xfa\xed\xfe"
	noCgo := string(bundletest.Program{Setting: "CGO_ENABLED=0"}.Bytes())
	musl := string(bundletest.Program{Loader: "/lib/ld-musl-x86_64.so.1"}.Bytes())
	for name, c := range map[string]struct{ own, sibling, flag, chosen, message string }{
		"suitable client":           {at("aaa"), at("bbb"), "", "gofsdp", ""},
		"Mac":                       {machO, at("aaa"), "", siblingName, ""},
		"client without cgo":        {noCgo, at("aaa"), "", siblingName, ""},
		"client with another libc":  {musl, at("aaa"), "", siblingName, ""},
		"no sibling":                {machO, "", "", ".", "cannot run it; run make build-linux"},
		"unsuitable sibling":        {machO, noCgo, "", ".", siblingName + " was built without cgo"},
		"sibling of another commit": {machO, at("bbb"), "", ".", siblingName + " was built from gofsdp commit bbb, but this program from commit aaa"},
		"sibling of unknown commit": {machO, gofsdp, "", siblingName, ""},
		"flag of another commit":    {machO, at("aaa"), at("ccc"), "given", "given was built from gofsdp commit ccc"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Chdir(t.TempDir())
			link, err := filepath.Abs("link")
			check(t, err)
			check(t, os.Symlink(write(t, "bin/gofsdp", c.own), link))
			if c.sibling != "" {
				write(t, "bin/"+siblingName, c.sibling)
			}
			if c.flag != "" {
				c.flag = write(t, "given", c.flag)
			}
			got, warnings, err := client{link, version.Build{Commit: "aaa"}}.findBinary(c.flag, &Target{GPUs: true})
			message := strings.Join(warnings, "\n")
			if err != nil {
				message = err.Error()
			}
			if filepath.Base(got.path) != c.chosen || !strings.Contains(message, c.message) || (message == "") != (c.message == "") {
				t.Errorf("got %q and %q, want %q and %q", got.path, message, c.chosen, c.message)
			}
		})
	}
}

func TestNewerGlibcIsRefusedForKnownImage(t *testing.T) {
	repository, _, _ := strings.Cut(defaultImage, ":")
	for image, known := range map[string]bool{
		defaultImage:                     true,
		repository + "@sha256:ab":        true,
		repository + ":train-ml-cuda-v2": false,
		"":                               false,
	} {
		for version, newer := range map[string]bool{
			"GLIBC_2.2.5":       false,
			"GLIBC_2.34":        false,
			"GLIBC_2.38":        true,
			"GLIBC_ABI_DT_RELR": true,
			"GCC_3.0":           false,
		} {
			problem, warnings := program{loader: glibcLoader, glibc: glibcMinor(version)}.check(&Target{Image: image})
			if (problem != "") != (newer && known) || (len(warnings) > 0) != (newer && !known) {
				t.Errorf("%s on %q: problem %q, warnings %q", version, image, problem, warnings)
			}
		}
	}
}

func TestRealPrograms(t *testing.T) {
	info, err := os.Stat("/bin/sh")
	if _, noGlibc := os.Stat(glibcLoader); err != nil || noGlibc != nil || runtime.GOARCH != "amd64" {
		t.Skip("needs linux/amd64 with glibc")
	}
	if p, ok := readProgram("/bin/sh", info); !ok || p.loader != glibcLoader || p.glibc < 2 || p.hasGofsdp() {
		t.Errorf("/bin/sh: %+v, %v; want a program that needs glibc and is not gofsdp", p, ok)
	}
	self, err := os.Executable()
	check(t, err)
	_, _, err = findBinary(self, nil)
	check(t, err)
}
