package optest

import (
	"testing"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/gofsdp/gofsdp/device"
)

// CheckLargeExpertIndices checks that run addresses weights beyond element 2³², as the 397B model's
// experts need. A product must have the same bits as the last of 1,025 experts as it has alone.
// The other experts have no rows, so their memory is never touched.
func CheckLargeExpertIndices(t *testing.T, run func(device.Op) error) {
	const n, k, before = 128, 32768, 1024
	m := NewMemory(t, Rand(t))
	behind := func(x device.Tensor) device.Tensor {
		if x.Absent() {
			return x
		}
		all, err := unix.Mmap(-1, 0, int((before+1)*x.Bytes()),
			unix.PROT_READ|unix.PROT_WRITE, unix.MAP_ANON|unix.MAP_PRIVATE|unix.MAP_NORESERVE)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = unix.Munmap(all) })
		copy(all[before*x.Bytes():], Bytes(x))
		return device.Tensor{Type: x.Type, Len: (before + 1) * x.Len, Addr: device.Addr(uintptr(unsafe.Pointer(&all[0])))}
	}
	for _, nf4 := range []bool{false, true} {
		alone := m.GroupedMatMul(device.GroupedMatMul{TransB: nf4}, device.BF16, []int{2}, n, k, nf4)
		last := *alone
		last.Groups = before + 1
		last.B = behind(alone.B)
		last.Absmax = behind(alone.Absmax)
		last.C = m.Blank(device.BF16, 2*n)
		last.Offsets = m.Ints(before+2, func(g int) int { return g / (before + 1) * 2 })
		for _, err := range []error{last.Check(), run(alone), run(&last)} {
			if err != nil {
				t.Fatal(err)
			}
		}
		if string(Bytes(last.C)) != string(Bytes(alone.C)) {
			t.Errorf("%s differs from its last expert alone", device.Format(&last))
		}
	}
}
