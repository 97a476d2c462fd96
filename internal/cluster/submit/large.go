package submit

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/bmatcuk/doublestar/v4"

	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/cluster/upload"
	"github.com/gofsdp/gofsdp/internal/preflight/bundle"
	"github.com/gofsdp/gofsdp/internal/preflight/inputs"
	"github.com/gofsdp/gofsdp/launcher"
	"github.com/gofsdp/gofsdp/ray"
)

// largeInputs removes the inputs that go in parts from files, and returns them. It returns none if
// Ray accepts all files, and an error if they are too large for this request.
func (r Request) largeInputs(files *bundle.Bundle) ([]upload.File, error) {
	err := checkSize(files)
	if !errors.Is(err, errTooLarge) {
		return nil, err
	}
	sizes := inputs.Files(files.Sizes())
	if r.PartsDir == "" {
		return nil, r.explainLargeInputs(sizes, errTooLarge, err, "The cluster's nodes need AWS credentials that can read the bucket. On Kubernetes, gofsdp deploy run uploads up to 4 GiB itself")
	}
	var large []upload.File
	files.Remove(func(name, local string, size int64, mode fs.FileMode) bool {
		if ext := path.Ext(name); ext == ".whl" || ext == ".py" { // they are read before the job starts
			return false
		}
		large = append(large, upload.File{Name: name, Path: local, Size: size, Mode: mode})
		return true
	})
	size := upload.Size(large)
	if size > upload.MaxBytes {
		return nil, r.explainLargeParts(sizes, fmt.Errorf("the inputs have %s, and the limit of an upload is %s; the largest files are %s",
			text.Bytes(size), text.Bytes(upload.MaxBytes), sizes.Largest(3)))
	}
	if r.CheckParts != nil {
		if err := r.CheckParts(size); err != nil {
			return nil, r.explainLargeParts(sizes, err)
		}
	}
	return large, checkSize(files)
}

// explainLargeParts is explainLargeInputs for deploy run.
func (r Request) explainLargeParts(sizes inputs.Files, cause error) error {
	if r.SharedCluster {
		return r.explainLargeInputs(sizes, cause, cause, "The cluster's pods need AWS credentials that can read the bucket")
	}
	return r.explainLargeInputs(sizes, cause, cause, "Also pass --service-account NAME, whose IAM role can read the bucket.\n"+
		"For a claim, copy each with kubectl cp PATH POD_WITH_THE_CLAIM:/fsx/PATH, write /fsx for s3://BUCKET, and pass --volume-claim NAME")
}

// explainLargeInputs adds the commands that put the inputs on S3 to cause. If all are small, it returns otherwise.
func (r Request) explainLargeInputs(sizes inputs.Files, cause, otherwise error, credentials string) error {
	const worthMoving = 8 << 20
	cfg, dir := r.Config, cmp.Or(r.Files.WorkingDir, ".")
	var commands, changes []string
	onS3 := func(name string) string { return "s3://" + path.Join("BUCKET", name) }
	copyToS3 := func(name string) {
		if local := filepath.Join(dir, name); isDir(local) {
			commands = append(commands, text.ShellJoin("aws", "s3", "sync", "--exclude", checkpoints, local, onS3(name)))
		} else {
			commands = append(commands, text.ShellJoin("aws", "s3", "cp", local, onS3(name)))
		}
	}
	list, settable := inputs.List(cfg, dir), func(key string) bool { return !strings.HasPrefix(key, "data.sources.") }
	for _, in := range list {
		if in.Kind != inputs.Model && in.Kind != inputs.Base && in.Kind != inputs.Dataset || sizes.ReadBy(in, dir).Bytes() < worthMoving {
			continue
		}
		name, _ := doublestar.SplitPattern(path.Clean(in.Path) + "/")    // the whole folder of a glob
		if in.Kind == inputs.Model && inputs.RunFiles(cfg, dir) != nil { // the run tells how the model was trained
			for _, file := range inputs.RunFiles(cfg, dir) {
				copyToS3(file)
			}
		}
		copyToS3(name)
		isOnlyPath := !slices.ContainsFunc(list, func(other inputs.Input) bool { return other.Key == in.Key && other.Path != in.Path })
		switch {
		case in.Kind == inputs.Base && cfg.Train.Infers():
			changes = append(changes, "add "+text.ShellJoin("--base", onS3(in.Path)))
		case in.Kind == inputs.Base:
			changes = append(changes, "add "+text.ShellJoin("--set", "train.lora.base_model="+onS3(in.Path)))
		case !cfg.Train.Infers() && isOnlyPath && settable(in.Key) && (in.Kind == inputs.Model || !inputs.HasRemoteRows(cfg)):
			changes = append(changes, "add "+text.ShellJoin("--set", in.Key+"="+onS3(in.Path)))
		default:
			changes = append(changes, fmt.Sprintf("write %s for %s", text.ShellJoin(onS3(in.Path)), text.ShellJoin(in.Path)))
		}
	}
	var imageBytes int64
	for _, name := range inputs.Images(cfg, dir) {
		imageBytes += sizes[name]
	}
	if imageBytes >= worthMoving {
		for _, in := range list {
			key, root := in.Key, in.Path
			if in.Key == "data.path" && cfg.Data.Images.Root == "" && !isDir(filepath.Join(dir, in.Path)) {
				key, root = "data.images.root", path.Dir(in.Path)
			} else if in.Kind != inputs.ImageRoot {
				continue
			}
			copyToS3(root)
			if settable(key) {
				changes = append(changes, "add "+text.ShellJoin("--set", key+"="+onS3(root)))
			} else {
				changes = append(changes, fmt.Sprintf("set %s to %s", key, onS3(root)))
			}
		}
	}
	if commands == nil {
		return otherwise
	}
	return fmt.Errorf("%w; leave files out with --exclude PATH, or copy the large inputs to S3:\n%s\nThen %s\n%s",
		cause, strings.Join(slices.Compact(commands), "\n"), strings.Join(slices.Compact(changes), " and "), credentials)
}

// sendLargeInputs replaces the large inputs in files by their manifest.
func (r Request) sendLargeInputs(ctx context.Context, files *bundle.Bundle) error {
	if files.InputBytes() < inputs.SmallUpload { // which saves compressing the binary twice
		return nil
	}
	sizes := inputs.Files(files.Sizes())
	large, err := r.largeInputs(files)
	if err != nil || large == nil {
		return exit.User(err)
	}
	m, err := upload.NewManifest(ctx, r.PartsDir, large)
	if err != nil {
		return err
	}
	content, err := json.Marshal(m)
	if err != nil {
		return err
	}
	files.Add(upload.ManifestFile, content)
	if err = r.SendParts(m); errors.Is(err, upload.ErrNoSpace) {
		return r.explainLargeParts(sizes, err)
	}
	return err
}

// offerLargeInputs unpacks a job's large inputs, if it has any, and returns a placer whose agents fetch them.
// After a success, done also deletes the parts; a retry would need them.
func offerLargeInputs(ctx context.Context, placer *ray.Placer) (_ launcher.ClusterPlacer, done func(succeeded bool), _ error) {
	m, err := upload.ReadManifest()
	if err != nil || m == nil {
		return placer, func(bool) {}, err
	}
	release, err := m.UnpackOnHead(ctx)
	return partsPlacer{placer, m}, func(succeeded bool) {
		release()
		if succeeded {
			_ = os.RemoveAll(m.Dir) // the client tries again
		}
	}, err
}

// partsPlacer serves the parts on the launcher's own port, so that they reach every node that can join the run.
type partsPlacer struct {
	*ray.Placer
	manifest *upload.Manifest
}

// ShareListener is called by launcher.Run before each attempt's PlaceNodes.
func (p partsPlacer) ShareListener(l net.Listener, address string) net.Listener {
	rest, source := p.manifest.Serve(l, address)
	p.RuntimeEnv.EnvVars[upload.SourceVariable] = source
	return rest
}
