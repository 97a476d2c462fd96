//go:build sim && cgo && linux

package train

import (
	"testing"

	"github.com/gofsdp/gofsdp/cuda"
	"github.com/gofsdp/gofsdp/cuda/sim"
	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/testutil/hubmodel"
)

func simulatedGPU(t *testing.T) device.Device {
	m, err := sim.Start(sim.Config{Devices: []sim.Device{sim.L4()}})
	noError(t, err)
	t.Cleanup(func() { m.Close() })
	driver, err := cuda.OpenTable(m.Table(), m.BLAS())
	noError(t, err)
	dev, err := cuda.New(driver, cuda.Options{})
	noError(t, err)
	return dev
}

func TestChatTreesKeepLossAndGradientsOnSimulatedGPU(t *testing.T) {
	var c hubmodel.Chat
	for _, reasoning := range []string{"", "Hm.", "", "So."} {
		c.Messages = append(c.Messages, hubmodel.Message{"role": "user", "content": "Go on."}, hubmodel.Message{"role": "assistant", "content": "Ok", "reasoning_content": reasoning})
	}
	for name, config := range replyModels {
		t.Run(name, func(t *testing.T) { checkReplyGradients(t, config, "latest", []hubmodel.Chat{c}, false, simulatedGPU) })
	}
}
