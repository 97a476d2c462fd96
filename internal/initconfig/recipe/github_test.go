package recipe_test

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// githubVariable says where GitHub's repositories are, with {owner} and {name} in it: the URL of their raw files, or
// the path of a clone.
const githubVariable = "GOFSDP_GITHUB"

var errUnreachable = errors.New("the repository cannot be reached")

// pinnedFile is a file of a repository on GitHub.
type pinnedFile struct{ Repository, Commit, Path string }

// read returns errUnreachable if there is no server or no clone at place.
func (f pinnedFile) read(t *testing.T, place string) ([]byte, error) {
	owner, name, _ := strings.Cut(f.Repository, "/")
	place = strings.NewReplacer("{owner}", owner, "{name}", name).Replace(place)
	if !strings.Contains(place, "://") {
		if _, err := os.Stat(place); err != nil {
			return nil, fmt.Errorf("%w: %w", errUnreachable, err)
		}
		var log bytes.Buffer
		cmd := exec.CommandContext(t.Context(), "git", "-C", place, "cat-file", "blob", f.Commit+":"+f.Path)
		cmd.Stderr = &log
		content, err := cmd.Output()
		if err != nil {
			return nil, fmt.Errorf("%s: %w: %s", place, err, &log)
		}
		return content, nil
	}
	address, err := url.JoinPath(place, f.Commit, f.Path)
	must(t, err)
	response, err := (&http.Client{Timeout: time.Minute}).Get(address)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", errUnreachable, err)
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("%s: %s", address, response.Status)
	}
	return io.ReadAll(response.Body)
}

func (f pinnedFile) fetch(t *testing.T) string {
	t.Helper()
	content, err := f.read(t, os.Getenv(githubVariable))
	must(t, err)
	return string(content)
}

// needGitHub skips a test if its first file is out of reach. Any later failure to fetch is an error.
func needGitHub(t *testing.T, first pinnedFile) {
	t.Helper()
	testtier.Full(t)
	place := os.Getenv(githubVariable)
	if place == "" {
		t.Skipf("set %s, or run make test-recipes", githubVariable)
	}
	if _, err := first.read(t, place); errors.Is(err, errUnreachable) {
		t.Skipf("%v; without GitHub, name clones with %s='DIRECTORY/{owner}/{name}'", err, githubVariable)
	}
}

func TestPinnedFileOverHTTP(t *testing.T) {
	routes := http.NewServeMux()
	routes.HandleFunc("/o/n/c/a/b.yaml", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "text") })
	server := httptest.NewServer(routes)
	defer server.Close()
	place, file := server.URL+"/{owner}/{name}", pinnedFile{"o/n", "c", "a/b.yaml"}
	if content, err := file.read(t, place); string(content) != "text" {
		t.Errorf("got %q and %v", content, err)
	}
	if _, err := (pinnedFile{"o/n", "c", "gone"}).read(t, place); err == nil || errors.Is(err, errUnreachable) {
		t.Errorf("a missing file gave %v, which must fail a test and not skip it", err)
	}
	if _, err := file.read(t, t.TempDir()+"/{owner}/{name}"); !errors.Is(err, errUnreachable) {
		t.Errorf("a missing clone gave %v", err)
	}
}

// fetchEasyR1 returns a folder with the modules that define EasyR1's keys. It has no package.
func fetchEasyR1(t *testing.T) string {
	dir := t.TempDir()
	for i, folder := range strings.Fields("trainer workers workers/actor workers/critic workers/reward workers/rollout") {
		file := pinnedFile{"hiyouga/EasyR1", "b44b311b669bf1fd1aa2fc36f2251482ba33cb16", "verl/" + folder + "/config.py"}
		if i == 0 {
			needGitHub(t, file)
		}
		writeFile(t, dir+"/"+file.Path, file.fetch(t))
	}
	return dir
}
