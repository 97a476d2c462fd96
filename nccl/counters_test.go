package nccl

import (
	"testing"
	"testing/fstest"
)

func TestReadEFACounters(t *testing.T) {
	sysfs := fstest.MapFS{}
	// Each case adds a device to those before it.
	for _, c := range []struct {
		name, vendor, device, tx, rx string
		wantTX, wantRX               int64
		ok                           bool
	}{
		{"mlx5_0", "0x15b3", "0x1021", "1", "2", 0, 0, false},
		{"rdmap47s0", "0x1d0f", "0xefa1", "5000000000", "70", 5000000000, 70, true},
		{"efa_1", "0x1d0f", "0xefa2", "3", "4", 5000000003, 74, true},
		{"efa_2", "0x1d0f", "0xefa2", "3", "", 0, 0, false},
	} {
		for file, text := range map[string]string{
			"device/vendor": c.vendor, "device/device": c.device,
			"ports/1/hw_counters/tx_bytes": c.tx, "ports/1/hw_counters/rx_bytes": c.rx,
		} {
			sysfs[c.name+"/"+file] = &fstest.MapFile{Data: []byte(text + "\n")}
		}
		if tx, rx, ok := readEFACounters(sysfs); tx != c.wantTX || rx != c.wantRX || ok != c.ok {
			t.Errorf("with %s: got %d, %d, %t; want %d, %d, %t", c.name, tx, rx, ok, c.wantTX, c.wantRX, c.ok)
		}
	}
}
