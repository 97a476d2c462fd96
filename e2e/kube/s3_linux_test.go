package kube

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httputil"
	"net/url"
	"os"
	"regexp"
	"strings"
	"testing"

	rayv1 "github.com/ray-project/kuberay/ray-operator/apis/ray/v1"

	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/checkpoint"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/storage/store"
	"github.com/gofsdp/gofsdp/internal/storage/store/s3test"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// bucket is a SeaweedFS that the laptop and the pods can reach. The laptop's file ~/aws has
// the credentials; a copy on a volume stands in for the pods' IAM role.
type bucket struct {
	*s3test.Server
	variables []string
}

func (s *suite) startS3(t *testing.T) *bucket {
	server := s3test.Start(t)
	weed, err := url.Parse(os.Getenv("AWS_ENDPOINT_URL"))
	check(t, err)
	writeFile(t, s.laptop.Path("/root/aws"), fmt.Sprintf("[default]\naws_access_key_id=%s\naws_secret_access_key=%s\n", s3test.AccessKey, s3test.SecretKey))
	return &bucket{
		server,
		[]string{"AWS_ENDPOINT_URL=" + s.serve(t, httputil.NewSingleHostReverseProxy(weed)), "AWS_EC2_METADATA_DISABLED=true"},
	}
}

// podFlags are for pods that have the credentials in dir.
func (b *bucket) podFlags(dir string) string {
	return " --env " + strings.Join(b.variables, " --env ") + " --env AWS_SHARED_CREDENTIALS_FILE=" + dir + "/aws"
}

func (b *bucket) exports() string {
	return "export " + strings.Join(b.variables, " ") + " AWS_SHARED_CREDENTIALS_FILE=/root/aws\n"
}

// rejectedRun makes SeaweedFS reject all weights, by sending them as its read-only user, who
// has the same secret. It returns the command of a run that stores its results there.
func (b *bucket) rejectedRun() string {
	b.Intercept(func(w http.ResponseWriter, r *http.Request, weed http.Handler) {
		if strings.Contains(r.URL.Path, "/model/") || strings.Contains(r.URL.Path, "/checkpoint_") {
			r.Header.Set("Authorization", strings.Replace(r.Header.Get("Authorization"), "="+s3test.AccessKey+"/", "="+s3test.ReadOnlyKey+"/", 1))
		}
		weed.ServeHTTP(w, r)
	})
	return b.exports() + "rm -rf ~/runs/rejected; gofsdp deploy run run.yaml --name rejected -o ~/runs --set run.name=rejected" +
		" --set run.processes.stall_timeout=0s --set run.storage_path=" + s3test.Bucket + "/runs"
}

// checkRescuedModel checks that the laptop has the model of rejectedRun, and S3 no weights.
func (s *suite) checkRescuedModel(t *testing.T) {
	expect(t, s.run(t, "gofsdp eval ~/runs/rejected/model text.jsonl"), `loss \d`)
	objects, err := store.List(t.Context(), s3test.Bucket+"/runs/rejected")
	check(t, err)
	if names := fmt.Sprint(objects); !strings.Contains(names, "run.json") || strings.Contains(names, "safetensors") {
		t.Errorf("S3 should have only records: %s", names)
	}
}

// rejectedUploadWithoutClient leaves it to the RayJob and the launcher to keep the model.
func (s *suite) rejectedUploadWithoutClient(t *testing.T) {
	testtier.Full(t)
	bucket := s.startS3(t)
	s.run(t, "mkdir -p /volumes/claims/shared; cp ~/aws /volumes/claims/shared")
	client := s.start(t, bucket.rejectedRun()+smallRun+" --volume-claim shared"+bucket.podFlags("/fsx"))
	client.await(t, `until the upload succeeds`)
	client.kill(t)
	if s.kuberay == oldestKubeRay {
		waitFor(t, "the launcher to report it", func() bool { return strings.Contains(s.run(t, "gofsdp deploy status rejected"), "S3 has not accepted") })
	} else {
		s.awaitEnd(t, "rejected", rayv1.JobStatusFailed)
	}
	s.awaitRelease(t)
	expect(t, s.start(t, "gofsdp deploy delete rejected").wait(t, exit.Usage), `only on its head pod`)
	expect(t, s.run(t, bucket.exports()+"gofsdp deploy fetch rejected -o ~/runs; gofsdp deploy delete rejected"), `came from the head pod`, `deleted RayJob`)
	s.checkRescuedModel(t)
	s.awaitNoPods(t, "rejected")
}

// lostHeadWithS3 kills the head of a job that has its data and run directory on SeaweedFS.
// The client must fetch the weights of an undisturbed run.
func (s *suite) lostHeadWithS3(t *testing.T) {
	testtier.Full(t)
	bucket := s.startS3(t)
	check(t, store.WriteFile(t.Context(), s3test.Bucket+"/text.jsonl", []byte(s.run(t, "cat text.jsonl"))))

	settings := smallRun + " --set train.steps=400"
	s.run(t, "gofsdp train run.yaml --set run.storage_path=/root --set run.name=local --set run.processes.deadline=5m"+settings+
		"; mkdir -p /volumes/claims/shared; cp ~/www/job.zip ~/aws /volumes/claims/shared")
	if s.kuberay != oldestKubeRay {
		settings += " --sidecar"
	}
	flags := "--volume-claim shared --package /fsx/job.zip --set run.checkpoint.every=25" + settings +
		" --set run.storage_path=" + s3test.Bucket + "/runs --set data.path=" + s3test.Bucket + "/text.jsonl" + bucket.podFlags("/fsx")
	s.apply(t, "s3", flags)
	name := "runs/" + regexp.MustCompile(`s3-[0-9a-f]{8}`).FindString(s.run(t, "cat ~/job.yaml"))

	client := s.start(t, bucket.exports()+"gofsdp deploy run run.yaml --name s3 -o ~/runs "+flags)
	waitFor(t, "a checkpoint on S3", func() bool {
		saved, _ := checkpoint.List(t.Context(), s3test.Bucket+"/"+name)
		return len(saved) > 0
	})
	s.inject(t, fault{process: "launch"})
	client.wait(t, 0)
	s.run(t, "cmp ~/local/model/model.safetensors ~/"+name+"/model/model.safetensors; test ! -e /volumes/claims/shared/"+name)

	var run record.Run
	check(t, json.Unmarshal([]byte(s.run(t, "cat ~/"+name+"/run.json")), &run))
	if len(run.Attempts) != 2 || run.Attempts[1].ResumedStep == 0 {
		t.Errorf("want a second attempt that resumed from a checkpoint: %+v", run.Attempts)
	}
	s.awaitNoPods(t, "s3")
}

// modelLargerThanDisk fetches into a tmpfs in the laptop's mount namespace that is smaller than the model.
func (s *suite) modelLargerThanDisk(t *testing.T) {
	testtier.Full(t)
	bucket := s.startS3(t)
	command, _, question, _ := s.initChats(t)
	s.run(t, "mkdir -p /volumes/claims/shared ~/small; cp ~/aws /volumes/claims/shared; mount -t tmpfs -o size=8m tmpfs ~/small")
	defer s.run(t, "umount ~/small")
	flags := " -o ~/small --set train.steps=4 --set train.warmup=0 --set train.decay_steps=0 --set run.name=large" +
		" --set run.storage_path=" + s3test.Bucket + "/runs --volume-claim shared" + bucket.podFlags("/fsx")
	const model = s3test.Bucket + "/runs/large/model"
	expect(t, s.start(t, bucket.exports()+command+flags).wait(t, 0),
		`no space for the model, so it stays in `+model, `model: +`+model+`\n`, `first copy it from S3`, `deleted RayJob`)
	s.run(t, "cd ~/small/large; test -s report.html; test -s run.json; test -s serving.md; test ! -e model; test ! -e .partial")
	s.run(t, bucket.exports()+"gofsdp generate "+model+" --chat -n 4 -p '"+question+"'")
	s.awaitNoPods(t, "gofsdp-run")
}
