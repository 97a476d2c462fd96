package rayjob

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"slices"
	"strings"

	"github.com/bmatcuk/doublestar/v4"

	"github.com/gofsdp/gofsdp/internal/base/configkey"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/preflight/bundle"
	"github.com/gofsdp/gofsdp/internal/storage/store"
)

// uploadKey is the key in inputDigests for the uploaded files.
const uploadKey = "the uploaded files"

// inputDigests identify the content of a job's inputs: the upload, and each s3:// input that
// this machine can list. The binary is left out, so that a later release can attach.
type inputDigests map[string]string

func digestInputs(ctx context.Context, j *job, r Request) (_ inputDigests, err error) {
	request, digests := submission(j, r), inputDigests{}
	if j.interactive() {
		if digests[uploadKey], err = digestUpload(request.Files); err != nil {
			return nil, exit.User(err)
		}
	}
	cfg := request.Config
	limited, cancel := context.WithTimeout(ctx, s3CheckTimeout)
	defer cancel()
	from := cfg.Run.Checkpoint.ResumeFrom
	if strings.HasPrefix(from+"/", j.location().path()+"/") { // the job itself changes that
		from = ""
	}
	for _, uri := range append(configkey.Values(cfg, configkey.Downloadable), j.runtimeEnv().WorkingDir, from) {
		if store.IsURI(uri) && !r.NoCheck {
			if digest, err := digestObjects(limited, uri); err == nil { // only the pods may have access
				digests[uri] = digest
			}
		}
	}
	return digests, ctx.Err()
}

func digestUpload(o bundle.Options) (string, error) {
	files, err := bundle.New(o)
	if err != nil {
		return "", err
	}
	all, found := sha256.New(), files.Below(".")
	for _, name := range slices.Sorted(maps.Keys(found)) {
		if found[name] != bundle.Included || name == bundle.BinaryName {
			continue
		}
		f, err := os.Open(name)
		if err != nil {
			return "", err
		}
		content := sha256.New()
		_, err = io.Copy(content, f)
		f.Close()
		if err != nil {
			return "", err
		}
		fmt.Fprintf(all, "%q %x\n", name, content.Sum(nil))
	}
	return fmt.Sprintf("%.16x", all.Sum(nil)), nil
}

func (j *job) recordedInputs() (recorded inputDigests) {
	_ = json.Unmarshal([]byte(j.Annotations[inputsAnnotation]), &recorded) // an applied manifest has none
	return recorded
}

// digestObjects hashes the ETags of an object, or of those that a prefix or a glob selects.
func digestObjects(ctx context.Context, uri string) (string, error) {
	object, err := store.Head(ctx, uri)
	objects := []store.Object{object}
	if errors.Is(err, fs.ErrNotExist) {
		dir, pattern := uri, "**"
		if i := strings.IndexAny(uri, "*?["); i >= 0 {
			dir = uri[:strings.LastIndexByte(uri[:i], '/')+1]
			pattern = uri[len(dir):]
		}
		objects, err = store.List(ctx, dir)
		objects = slices.DeleteFunc(objects, func(o store.Object) bool {
			return !doublestar.MatchUnvalidated(pattern, o.Name) && !doublestar.MatchUnvalidated(pattern+"/**", o.Name)
		})
	}
	all := sha256.New()
	for _, o := range objects {
		fmt.Fprintf(all, "%q %s\n", o.URI, o.ETag)
	}
	return fmt.Sprintf("%.16x", all.Sum(nil)), err
}

func (d inputDigests) String() string {
	text, _ := json.Marshal(map[string]string(d)) // strings always encode
	return string(text)
}

// changedInputs names the inputs that differ from those that the RayJob has recorded, and
// those that cannot be compared.
func (j *job) changedInputs(now inputDigests) (changed, unknown []string) {
	recorded := j.recordedInputs()
	for key, digest := range now {
		if was, ok := recorded[key]; !ok {
			unknown = append(unknown, key)
		} else if was != digest {
			changed = append(changed, key)
		}
	}
	for key := range recorded {
		if _, ok := now[key]; !ok {
			unknown = append(unknown, key)
		}
	}
	slices.Sort(changed)
	slices.Sort(unknown)
	return changed, unknown
}

// splitPinnedData separates, from the changed inputs, the datasets on S3 of a job that has not ended. Their
// prefixes may grow during a long job, which keeps its own listing.
func (j *job) splitPinnedData(changed []string) (others, pinned []string) {
	cfg := j.config()
	for _, input := range changed {
		if !j.settled() && slices.Contains(configkey.Values(cfg, configkey.Datasets|configkey.Images), input) {
			pinned = append(pinned, input)
		} else {
			others = append(others, input)
		}
	}
	return others, pinned
}
