package rayjob

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"math"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/deploy"
	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/base/configkey"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/base/usercache"
	"github.com/gofsdp/gofsdp/internal/cluster/kube"
	"github.com/gofsdp/gofsdp/internal/data/sample"
	"github.com/gofsdp/gofsdp/internal/fetch"
	"github.com/gofsdp/gofsdp/internal/planner/autoplan"
	"github.com/gofsdp/gofsdp/internal/planner/derive"
	"github.com/gofsdp/gofsdp/internal/preflight/bundle"
	"github.com/gofsdp/gofsdp/internal/preflight/inputs"
	"github.com/gofsdp/gofsdp/internal/preflight/workload"
	"github.com/gofsdp/gofsdp/internal/storage/hfcache"
	"github.com/gofsdp/gofsdp/internal/storage/hub"
	"github.com/gofsdp/gofsdp/internal/storage/store"
	"github.com/gofsdp/gofsdp/internal/train"
)

const (
	skipChecksFix = "if only the pods can reach it, pass --no-check"
	// probeTimeout bounds the requests to a service that perhaps only the pods can reach.
	probeTimeout = 30 * time.Second
)

// binaryTarget describes the job's pods, or returns nil if their devices are unknown.
func (j *job) binaryTarget(cfg *config.Config) *bundle.Target {
	target := &bundle.Target{GPUs: cfg.Scaling.Device != "cpu"}
	if !j.ownsCluster() && cfg.Scaling.Device == "auto" {
		return nil
	} else if j.ownsCluster() && len(j.Spec.RayClusterSpec.HeadGroupSpec.Template.Spec.Containers) > 0 {
		target.Image = j.Spec.RayClusterSpec.HeadGroupSpec.Template.Spec.Containers[0].Image
	}
	return target
}

// checkRemoteInputs checks that the inputs on the Hub exist, and downloads what describes
// them: configs, tokenizers and file listings, which size the pods and let checkData run.
// It returns the sizes of the inputs on S3, and of the token cache of large data.
func checkRemoteInputs(ctx context.Context, r Request) ([]fetch.Download, error) {
	if r.NoCheck {
		return nil, nil
	}
	cfg := r.Config
	err := hub.Fetch(ctx, cfg.Model, hub.Options{})
	base := inputs.BaseOf(cfg)
	if err == nil {
		err = hub.Fetch(ctx, base, hub.Options{})
	}
	if err == nil && fetch.IsHubTemplate(cfg.Data.ChatTemplate) {
		_, err = fetch.ChatTemplate(ctx, cfg.Data.ChatTemplate, "", nil)
	}
	if err == nil {
		_, err = inputs.HubDatasets(ctx, cfg)
	}
	if err != nil {
		return nil, cmp.Or(ctx.Err(), fmt.Errorf("%w; %s", err, skipChecksFix))
	}
	onS3 := append(fetch.S3Model(ctx, cfg.Model, base), fetch.S3Data(ctx, cfg.Data, cfg.Train.Task.Path)...)
	return workload.AddTokenCache(ctx, cfg, r.localFiles, onS3), ctx.Err()
}

// hubFile is a file that the pods download from the Hub.
type hubFile struct{ kind, repo, name string }

// hubFiles returns one file of each Hub repository that a run reads. A tokenizer is always
// in one of them. Call checkRemoteInputs first.
func hubFiles(ctx context.Context, cfg *config.Config) (files []hubFile) {
	if base := inputs.BaseOf(cfg); base != "" {
		files = append(files, hubFile{"model", cfg.Model, hfcache.AdapterConfigFile}, hubFile{"model", base, hfcache.ConfigFile})
	} else {
		files = append(files, hubFile{"model", cfg.Model, hfcache.ConfigFile})
	}
	files = slices.DeleteFunc(files, func(f hubFile) bool { return !hfcache.IsHubName(f.repo) })
	if fetch.IsHubTemplate(cfg.Data.ChatTemplate) {
		files = append(files, hubFile{"model", cfg.Data.ChatTemplate, "tokenizer_config.json"})
	}
	datasets, _ := inputs.HubDatasets(hub.CacheOnly(ctx), cfg)
	for _, d := range datasets {
		if names := slices.Sorted(maps.Keys(d.Files)); len(names) > 0 {
			files = append(files, hubFile{"dataset", d.Repo, names[0]})
		}
	}
	return files
}

// checkPodAccess checks that the pods' Secrets exist, if the user may read them, and asks
// the Hub for the run's inputs with the pods' token instead of this machine's.
func (s *session) checkPodAccess(ctx context.Context, r Request, warn io.Writer) error {
	if r.NoCheck {
		return nil
	}
	o := r.Render
	if _, err := s.readSecret(ctx, "--mlflow-secret", o.MLflowSecret); err != nil {
		return err
	}
	secret, err := s.readSecret(ctx, "--hf-token-secret", o.HFTokenSecret)
	if err != nil {
		return err
	}
	pods := hub.Caller{Endpoint: workload.PodVariable(o, "HF_ENDPOINT")}
	fix := fmt.Sprintf("your own token stays on this machine, so run kubectl -n %s create secret generic hf-token --from-literal=HF_TOKEN=..., and pass --hf-token-secret hf-token", s.kube.Namespace)
	if secret != nil {
		token, ok := secret.Data["HF_TOKEN"]
		if !ok {
			return exit.User(fmt.Errorf("--hf-token-secret: the Secret %s has no key HF_TOKEN, so the pods would not start; add it", o.HFTokenSecret))
		}
		pods.Token, fix = strings.TrimSpace(string(token)), "put a valid token that has access in the Secret "+o.HFTokenSecret
	}
	// The Secret's token must not go to a mirror that only this machine uses.
	ownMirror := pods.Endpoint == "" && os.Getenv("HF_ENDPOINT") != ""
	if o.HFTokenSecret != "" && (secret == nil || ownMirror) || workload.PodVariable(o, "HF_TOKEN_PATH") != "" {
		return nil
	}
	sharedCache, _ := workload.CachesOnVolume(r.Config, o)
	probe, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	for _, f := range hubFiles(ctx, r.Config) {
		switch err := pods.CheckAccess(probe, f.kind, f.repo, f.name); {
		case err == nil || ctx.Err() != nil:
		case !errors.Is(err, hub.ErrDenied):
			fmt.Fprintf(warn, "warning: the pods' access to the Hub was not checked: %v\n", err)
			return nil
		case o.RayCluster != "":
			fmt.Fprintf(warn, "warning: the %s %s is gated or private; the job fails unless the pods of %s have HF_TOKEN or a cached copy\n", f.kind, f.repo, o.RayCluster)
		case sharedCache:
			fmt.Fprintf(warn, "warning: the pods cannot download the %s %s, so the job fails unless the claim has a cached copy or a token: %v; %s\n", f.kind, f.repo, err, fix)
		default:
			return exit.User(fmt.Errorf("the pods cannot download the gated or private %s %s: %w; %s. If the image has a token or a cached copy, pass --no-check", f.kind, f.repo, err, fix))
		}
	}
	return ctx.Err()
}

// readSecret returns the Secret that a flag names, or nil if there is no name or the Secret
// cannot be read. A missing Secret is an error.
func (s *session) readSecret(ctx context.Context, flag, name string) (*corev1.Secret, error) {
	if name == "" {
		return nil, nil
	}
	secret := new(corev1.Secret)
	if err := s.kube.Get(ctx, kube.Secrets, name, secret); kube.StatusCode(err) == http.StatusNotFound {
		return nil, exit.User(fmt.Errorf("%s: there is no Secret %s in the namespace %s, so the pods would not start; create it first", flag, name, s.kube.Namespace))
	} else if err != nil {
		return nil, ctx.Err()
	}
	return secret, nil
}

// checkData prepares the data as the ranks will, so that its errors and warnings come
// before any node is allocated. It does nothing if an input is in the pods or in a bucket,
// or is a Hub dataset, which may be large.
func checkData(ctx context.Context, cfg *config.Config, sources map[string]config.Source, out io.Writer) error {
	paths := configkey.Values(cfg, configkey.Downloadable&^configkey.Base)
	if slices.ContainsFunc(paths, func(p string) bool { return filepath.IsAbs(p) || strings.Contains(p, "://") }) || hasRemoteBase(cfg) {
		return nil
	}
	local := config.Config{Model: cfg.Model, Data: cfg.Data, Train: cfg.Train}
	local.Data.CacheDir = "" // the configured one is in the pods
	sampler := fetch.NewSampler(withProgress(ctx, out), local.Data, nil)
	if workload.LocalFiles(cfg, deploy.Options{}, nil).Bytes() > sampler.Local {
		ctx = sample.With(ctx, sampler)
		// A sample has fewer steps than the run, which must not fail the check of the schedule.
		local.Train.Steps = cmp.Or(local.Train.Steps, math.MaxInt32)
	}
	if err := fetch.Data(ctx, &local.Data, &local.Train.Task.Path, nil); err != nil {
		return cmp.Or(ctx.Err(), fmt.Errorf("%w; %s", err, skipChecksFix))
	}
	local, derived, err := derive.NewRequest(*cfg, sources, nil).Preview(ctx, local)
	if err != nil {
		return cmp.Or(ctx.Err(), exit.User(explainLocalCache(err)))
	}
	local.Train.MicroBatch = 1 // suits every batch, so no error names it; workload.Render has checked the user's
	w := train.Work{Model: local.Model, Data: local.Data, Train: local.Train, SkipWeights: true}
	run, err := train.Check(ctx, w, train.RankEnv{}, device.Info{}, func(format string, args ...any) {
		if line := fmt.Sprintf(format, args...); strings.HasPrefix(line, text.WarningPrefix) {
			fmt.Fprintln(out, line)
		}
	})
	if err != nil {
		return cmp.Or(ctx.Err(), exit.User(explainLocalCache(err)))
	}
	note := derived.Choice.Note
	if !sample.ScaleOf(ctx).Sampled() && local.Train.Steps != math.MaxInt32 {
		note = cmp.Or(note, autoplan.MeasureSize(local.Train, run.Data, sample.Scale{}, run.Steps()).PackingNote())
	}
	if note != "" {
		fmt.Fprintln(out, "note:", note)
	}
	return run.Close()
}

// hasRemoteBase reports whether the model is an adapter whose base is in a bucket or only in the pods.
func hasRemoteBase(cfg *config.Config) bool {
	return store.IsURI(inputs.BaseOf(cfg)) || slices.ContainsFunc(inputs.List(cfg, "."), func(in inputs.Input) bool {
		return (in.Kind == inputs.Base || in.Kind == inputs.Model) && filepath.IsAbs(in.Path)
	})
}

// explainLocalCache replaces an error about a file of this machine's data cache, whose advice to set data.cache_dir
// would have no effect here. It returns other errors unchanged.
func explainLocalCache(err error) error {
	cache, homeErr := usercache.Path()
	if err != nil && homeErr != nil {
		return fmt.Errorf("%w; on this machine, set HOME or pass --no-check", err)
	}
	failed, ok := errors.AsType[*fs.PathError](err)
	if !ok {
		return err
	}
	isWithin := func(dir, name string) bool { return strings.HasPrefix(name+"/", dir+"/") }
	if !isWithin(cache, failed.Path) && !isWithin(failed.Path, cache) { // creating it may fail at a parent
		return err
	}
	return fmt.Errorf("this machine cannot cache the data: %w; make %s a writable directory with free space, or pass --no-check", failed, cache)
}
