package rayjob

import (
	"testing"

	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/preflight/bundle/bundletest"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

func TestFetchWithoutLinuxBinary(t *testing.T) {
	testtier.Long(t)
	for _, s := range scenarios {
		t.Run(s.String(), func(t *testing.T) {
			u, _ := s.start(t)
			u.runUntil(u.submitted)
			u.settle()
			u.write(".", "gofsdp", "a macOS executable")
			switch {
			case s.storage != "s3":
				u.expect(u.fetch(), exit.Usage, `not a linux/amd64 executable.*make build-linux`)
				return
			case !s.rejectModel:
				u.expect(u.fetch(), 0, `model: +runs/a/model`)
				u.expectModel("runs/a")
				return
			case s.oldOperator:
				u.expect(u.fetch(), exit.Usage, `S3 has not accepted the model.*make build-linux`)
			default:
				u.expect(u.fetch(), 0, `warning: .* results that S3 lacks.*make build-linux`, `logs: +runs/a/logs`)
			}
			u.expect(u.delete(false), exit.Usage, `only on its head pod`)
			u.write(".", "gofsdp", string(bundletest.Program{}.Bytes()))
			u.expect(u.fetch(), 0, `came from the head pod`)
			u.expectModel("runs/a")
		})
	}
}
