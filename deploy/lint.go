package deploy

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/gofsdp/gofsdp/internal/base/thirdparty"
)

// LintOptions supply the run that a manifest is checked against. Without one, ranks and
// planned memory are not checked.
type LintOptions struct {
	// Workload applies to every object in the file.
	Workload *Workload
	// ParseConfig reads the config that [Render] embedded in a RayJob. It is optional.
	// Workload overrides its result, except for the storage path and the run name, which
	// rendering may have set.
	ParseConfig func(config []byte) (Workload, error)
}

// Lint checks every RayJob and RayCluster in a YAML or JSON file, and ignores other
// kinds. Invalid YAML, or a file with nothing to check, is a finding too.
func Lint(manifest []byte, options LintOptions) Report {
	r := Report{Findings: []Finding{}, Differences: []Difference{}}
	objects, syntax := parseObjects(manifest)
	r.Findings = append(r.Findings, syntax...)
	if len(objects)+len(syntax) == 0 {
		r.Findings = append(r.Findings, Finding{
			Line: 1, Severity: SeverityError, Rule: "schema",
			Reason: "the file has no RayJob or RayCluster", Fix: "pass a Kubernetes manifest; a run config goes in --config",
		})
	}
	// A RayCluster that jobs in this file select is checked once for each of their runs.
	selected := map[*object]bool{}
	for _, o := range objects {
		o.checkMetadata()
		if o.job == nil {
			continue
		}
		w := o.workload(options)
		o.checkJob(w)
		if target := o.targetCluster(objects); target != nil {
			selected[target] = true
			target.checkCluster(w)
			target.checkDashboard(o.job.SubmissionMode)
			o.checkProxy(target)
			o.checkLaunch(target, w)
		}
	}
	for _, o := range objects {
		if o.cluster != nil {
			if !selected[o] {
				o.checkCluster(options.Workload)
			}
			r.Differences = append(r.Differences, o.differences()...)
		}
		for _, f := range o.findings {
			f.Object = o.String()
			r.Findings = append(r.Findings, f)
		}
	}
	slices.SortFunc(r.Findings, func(a, b Finding) int {
		return cmp.Or(a.Line-b.Line, cmp.Compare(a.Object, b.Object), cmp.Compare(a.Rule, b.Rule), cmp.Compare(a.Reason, b.Reason))
	})
	r.Findings = slices.Compact(r.Findings)
	return r
}

// parseObjects reads the documents of a file up to the first syntax error.
func parseObjects(manifest []byte) (objects []*object, syntax []Finding) {
	decoder := yaml.NewDecoder(bytes.NewReader(manifest))
	for {
		var document yaml.Node
		if err := decoder.Decode(&document); errors.Is(err, io.EOF) {
			return objects, syntax
		} else if err != nil {
			return objects, append(syntax, syntaxFinding(err, 1))
		}
		// A full decode rejects duplicate keys, alias cycles and excessive aliasing.
		if err := document.Decode(new(any)); err != nil {
			syntax = append(syntax, syntaxFinding(err, document.Line))
			continue
		}
		for _, root := range document.Content {
			objects = append(objects, findObjects(root)...)
		}
	}
}

func syntaxFinding(err error, line int) Finding {
	at, reason := thirdparty.YAMLError(err)
	return Finding{
		Line: cmp.Or(at, line), Severity: SeverityError, Rule: "yaml", Reason: "invalid YAML: " + reason,
		Fix: "correct the syntax at or below this line; indent with spaces, save as UTF-8, and expand templates first",
	}
}

// workload returns the run of a RayJob, or nil if it is unknown.
func (o *object) workload(options LintOptions) *Workload {
	config, at := o.runtimeEnv.EnvVars[configVariable], "spec.runtimeEnvYAML"
	if config == "" {
		config, at = o.meta.Annotations[configAnnotation], "metadata.annotations."+configAnnotation
	}
	if options.ParseConfig == nil || config == "" {
		return options.Workload
	}
	w, err := options.ParseConfig([]byte(config))
	if err != nil {
		for line := range strings.SplitSeq(err.Error(), "\n") {
			o.fail("config", at, fmt.Sprintf("invalid run config: %s", line), "correct the config and render the manifest again")
		}
		return options.Workload
	}
	if options.Workload == nil {
		return &w
	}
	given := *options.Workload
	given.StoragePath, given.RunName = w.StoragePath, w.RunName
	return &given
}

// targetCluster returns the object that defines a job's cluster, if the file has it.
func (o *object) targetCluster(objects []*object) *object {
	if o.cluster != nil {
		return o
	}
	for _, c := range objects {
		if c.job == nil && c.meta.Name == o.job.ClusterSelector[clusterLabel] && c.meta.Namespace == o.meta.Namespace {
			return c
		}
	}
	return nil
}
