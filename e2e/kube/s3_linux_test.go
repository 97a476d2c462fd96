package kube

import (
	"encoding/json"
	"fmt"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"testing"

	"github.com/gofsdp/gofsdp/internal/remote/store"
	"github.com/gofsdp/gofsdp/internal/remote/store/s3test"
	"github.com/gofsdp/gofsdp/internal/trainstate"
	"github.com/gofsdp/gofsdp/record"
)

// lostHeadWithS3 kills the head of a job that has its data and run directory on SeaweedFS.
// The client must fetch the weights of an undisturbed run.
func (s *suite) lostHeadWithS3(t *testing.T) {
	if os.Getenv("FULL") != "1" {
		t.Skip("restarts all of Ray: set FULL=1")
	}
	s3test.Start(t)
	weed, err := url.Parse(os.Getenv("AWS_ENDPOINT_URL"))
	check(t, err)
	endpoint := "AWS_ENDPOINT_URL=" + s.serve(t, httputil.NewSingleHostReverseProxy(weed))
	check(t, store.WriteFile(t.Context(), s3test.Bucket+"/text.jsonl", []byte(s.run(t, "cat text.jsonl"))))

	// A file on the volume stands in for the pods' IAM role.
	settings := smallRun + " --set train.steps=400"
	s.run(t, "gofsdp train run.yaml --set run.storage_path=/root --set run.name=local --set run.processes.deadline=5m"+settings+
		"; mkdir -p /volumes/claims/shared; cp ~/www/job.zip /volumes/claims/shared")
	writeFile(t, filepath.Join(s.kubelet.dir, "claims", "shared", "aws"),
		fmt.Sprintf("[default]\naws_access_key_id=%s\naws_secret_access_key=%s\n", s3test.AccessKey, s3test.SecretKey))
	if s.kuberay != oldestKubeRay {
		settings += " --sidecar"
	}
	s.apply(t, "s3", "--volume-claim shared --package /fsx/job.zip --set run.checkpoint.every=25"+settings+
		" --set run.storage_path="+s3test.Bucket+"/runs --set data.path="+s3test.Bucket+"/text.jsonl"+
		" --env "+endpoint+" --env AWS_SHARED_CREDENTIALS_FILE=/fsx/aws --env AWS_EC2_METADATA_DISABLED=true")
	name := "runs/" + regexp.MustCompile(`s3-[0-9a-f]{8}`).FindString(s.run(t, "cat ~/job.yaml"))

	client := s.start(t, "export "+endpoint+" AWS_SHARED_CREDENTIALS_FILE=/volumes/claims/shared/aws AWS_EC2_METADATA_DISABLED=true\n"+
		"gofsdp deploy run run.yaml --name s3 -o ~/runs")
	waitFor(t, "a checkpoint on S3", func() bool {
		saved, _ := trainstate.List(t.Context(), s3test.Bucket+"/"+name)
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
