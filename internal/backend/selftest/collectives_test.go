package selftest

import (
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/gofsdp/gofsdp/collective"
	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/kernel/opcheck"
	"github.com/gofsdp/gofsdp/internal/testutil/testdevice"
)

// corruptingStream calls corrupt after each Sync.
type corruptingStream struct {
	device.Stream
	corrupt func()
}

func (s corruptingStream) Sync() error {
	defer s.corrupt()
	return s.Stream.Sync()
}

func TestCheckCollectiveFindsMismatchBeyondFirstPeriod(t *testing.T) {
	const ranks, elements = 2, 2 * (period + 100)
	var wg sync.WaitGroup
	for rank, comm := range collective.NewGroup(ranks, time.Minute) {
		wg.Go(func() {
			dev := testdevice.NewReference()
			defer dev.Close()
			local, err := dev.Alloc(4*elements, device.Shared)
			host, hostErr := dev.Alloc(4*elements, device.Pinned)
			if err != nil || hostErr != nil {
				t.Error(err, hostErr)
				return
			}
			stream := dev.NewStream("compute")
			for _, kind := range CollectiveKinds {
				last := elements - 1 // of the last rank's result
				if outOfPlace(kind) {
					last += elements
				}
				corrupt := func() {
					if rank == ranks-1 {
						opcheck.Set(host.In(device.BF16, 0, 2*elements), last, 99)
					}
				}
				_, err := CheckCollective(corruptingStream{stream, corrupt}, local, host, comm, kind, device.BF16, 2*elements)
				found := strings.HasPrefix(fmt.Sprint(err), fmt.Sprintf("element %d of", last))
				if rank == 0 && err != nil || rank == ranks-1 && !found {
					t.Errorf("%s on rank %d: got %v", kind, rank, err)
				}
			}
		})
	}
	wg.Wait()
}
