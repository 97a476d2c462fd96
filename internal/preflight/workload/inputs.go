package workload

import (
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/deploy"
	"github.com/gofsdp/gofsdp/internal/base/configkey"
	"github.com/gofsdp/gofsdp/internal/data/dataset"
	"github.com/gofsdp/gofsdp/internal/preflight/bundle"
	"github.com/gofsdp/gofsdp/internal/preflight/inputs"
	"github.com/gofsdp/gofsdp/internal/storage/store"
)

// relativePaths returns the files that a run expects in its working directory.
func relativePaths(cfg *config.Config) (paths []string) {
	for _, in := range inputs.List(cfg, ".") {
		if !path.IsAbs(in.Path) && !isStoredRun(cfg, in) {
			paths = append(paths, in.Path)
		}
	}
	return paths
}

// isStoredRun reports whether a relative input names a run in storage, which no package has.
func isStoredRun(cfg *config.Config, in inputs.Input) bool {
	return in.Kind == inputs.Checkpoint && (within(in.Path, "runs") || within(in.Path, cfg.Run.StoragePath) || !isDir(in.Path))
}

// checkInputs finds the inputs that the pods would not have. Most are only warnings for
// a printed manifest, since its package may be built elsewhere and its pods patched.
func checkInputs(cfg *config.Config, o deploy.Options) (warnings []string, _ error) {
	errs := []error{checkMLflow(cfg, o)}
	for _, in := range inputs.List(cfg, ".") {
		problem, certain := "", o.Attended
		switch {
		case path.IsAbs(in.Path):
			if o.RayCluster == "" && o.Image == "" && !onVolume(o, in.Path) {
				problem = "is not on a volume of the pods; " + volumeFix(o)
			}
		case isStoredRun(cfg, in):
			problem, certain = "is not packaged, so the pods would not find it; "+resumeFix(o, in.Path), true
		case o.BinaryPath != "" || within(in.Path, ".."): // deploy.Render rejects these
		case o.Package != "" && within(in.Path, "runs"):
			problem, certain = "is below runs, so the package has it only if gofsdp deploy package gets the config", false
		case o.Package != "" && bundle.IsHidden(path.Clean(in.Path)):
			problem, certain = "is hidden, so the package has it only if gofsdp deploy package gets the config, or the path as --include", false
		case len(in.Expand(".")) > 0:
			err := in.CheckContent(".")
			if err == nil && o.Image == "" && o.RayCluster == "" {
				var doubts []string
				doubts, err = checkImagePython(in)
				warnings = append(warnings, doubts...)
			}
			if err != nil {
				problem, certain = "is unusable: "+err.Error(), certain && o.Package == ""
			}
		case o.Package != "":
			problem, certain = "is not in the current directory; check that the package has it", false
		default:
			problem = "does not exist in the current directory, from which it is uploaded; correct the path"
			if in.Kind == inputs.Dataset {
				problem += dataset.Hint(in.Path)
			}
		}
		switch message := fmt.Sprintf("%s: %q %s", in.Key, in.Path, problem); {
		case problem == "":
		case certain:
			errs = append(errs, errors.New(message))
		default:
			warnings = append(warnings, message)
		}
	}
	warnings = append(warnings, credentialWarnings(cfg, o)...)
	if !o.Attended || !UploadsInputs(o) { // the upload's check has these warnings
		warnings = append(warnings, inputs.PackageWarnings(cfg, ".")...)
	}
	return warnings, errors.Join(errs...)
}

// imagePython is the minor version of Python 3 in the default image. Package pydeps has tables for it.
const imagePython = 13

// checkImagePython verifies that the default image's Python can install a wheel, or import a file.
func checkImagePython(in inputs.Input) (warnings []string, _ error) {
	var fatal []string
	for _, p := range in.VersionProblems() {
		if p.Certain {
			fatal = append(fatal, p.String())
		} else {
			warnings = append(warnings, fmt.Sprintf("%s: the image has Python 3.%d: %s", in.Key, imagePython, p))
		}
	}
	if fatal != nil {
		return warnings, fmt.Errorf("the image has Python 3.%d; change these lines, or pass an --image with a newer one:\n  %s",
			imagePython, strings.Join(fatal, "\n  "))
	}
	return warnings, in.CheckWheelTags(imagePython)
}

// credentialWarnings names the inputs on S3 of pods that have no service account.
func credentialWarnings(cfg *config.Config, o deploy.Options) []string {
	resolved := *cfg
	resolved.Train.LoRA.BaseModel = inputs.BaseOf(cfg)
	paths := append(configkey.Values(&resolved, configkey.Downloadable|configkey.Checkpoint), o.Package)
	paths = slices.DeleteFunc(paths, func(p string) bool { return !store.IsURI(p) })
	if len(paths) == 0 || o.ServiceAccount+o.RayCluster != "" {
		return nil
	}
	return []string{fmt.Sprintf("the pods need credentials for %q; pass --service-account with an IAM role that can read there", strings.Join(paths, ", "))}
}

func volumeFix(o deploy.Options) string {
	if o.VolumeClaim != "" {
		return "use a path under --mount-path (" + o.StoragePath(".") + "), or a relative path for a file on this machine"
	}
	return "pass --volume-claim and --mount-path, or use a relative path for a file on this machine"
}

func resumeFix(o deploy.Options, run string) string {
	if o.VolumeClaim == "" && o.RayCluster == "" {
		o.VolumeClaim = "any"
		return "a new cluster has no earlier runs, so use s3://, or --volume-claim and " + o.StoragePath(run)
	}
	return "for an earlier run in the same storage, write " + o.StoragePath(run)
}

// onVolume reports whether a path in the pods is on the volume claim.
func onVolume(o deploy.Options, p string) bool {
	return o.VolumeClaim != "" && within(p, o.StoragePath("."))
}

// within reports whether p is dir or lies below it.
func within(p, dir string) bool { return strings.HasPrefix(path.Clean(p)+"/", path.Clean(dir)+"/") }

// checkMLflow rejects tracking that cannot work in the stock image's head pod.
func checkMLflow(cfg *config.Config, o deploy.Options) error {
	hasURI := slices.ContainsFunc(o.Env, func(v string) bool { return strings.HasPrefix(v, "MLFLOW_TRACKING_URI=") })
	switch {
	case !cfg.Run.MLflow && o.MLflowSecret != "":
		return errors.New("--mlflow-secret: tracking is off; set run.mlflow to true")
	case cfg.Run.MLflow && !hasURI && o.MLflowSecret+o.RayCluster+o.Image == "":
		return errors.New("run.mlflow: the head pod would not know the server; add --env MLFLOW_TRACKING_URI=URL, or --mlflow-secret")
	}
	return nil
}

// UploadsInputs reports whether deploy run sends the job's files, which are otherwise in a package or on a volume.
func UploadsInputs(o deploy.Options) bool { return o.Package == "" && o.BinaryPath == "" }

// LocalFiles returns the files in the current directory that a job gets and reads. exclude is for an upload.
func LocalFiles(cfg *config.Config, o deploy.Options, exclude []string) inputs.Files {
	if UploadsInputs(o) {
		return inputs.Measure(inputs.Upload(cfg, ".", exclude))
	}
	return inputs.Measure(inputs.Packaged(cfg, "."))
}

// UploadBytes returns the size of the local files if deploy run uploads them, or 0 if they are small.
func UploadBytes(files inputs.Files, o deploy.Options) int64 {
	if !UploadsInputs(o) {
		return 0
	}
	return files.LargeBytes()
}
