//go:build sim && cgo && linux

package sim

import (
	"bytes"
	"fmt"
	"io"
	"slices"
	"sort"
	"sync"
	"sync/atomic"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/gofsdp/gofsdp/cuda/sim/ptx"
)

// Device addresses start above every possible host address on x86-64 and arm64, so that confusing the two
// is detected at once.
const (
	deviceBase = uint64(1) << 52
	deviceBits = 44 // address bits per device

	alignment      = 256      // allocations have exactly this alignment, never more
	guard          = 64 << 10 // minimum gap between two allocations
	granularity    = 512      // allocation sizes are rounded up to this when counting usage
	maxPoisonBytes = 4 << 20  // only this much of an allocation is poisoned, to save host memory
	poison         = 0xff     // a NaN in both fp32 and bf16
	mmapThreshold  = 1 << 20  // larger allocations use mmap, so that untouched pages cost nothing

	poisonFileBytes = 512 << 10 // a multiple of any page size

	// maxSmallTransfer is the largest transfer that Config.NoArithmetic performs. Ranks need the small ones
	// to agree on counts and on when to stop.
	maxSmallTransfer = 64 << 10
)

// skipsTransfer reports whether a copy, fill or collective of n bytes moves no data.
func (m *Machine) skipsTransfer(n uint64) bool { return m.config.NoArithmetic && n > maxSmallTransfer }

// allocation is a block of device memory or of pinned host memory.
type allocation struct {
	ptx.Region
	number int
	host   bool
	ctx    *context
	freed  atomic.Bool
	maps   [][]byte // the mmap regions that back it
}

// String names the allocation in error reports.
func (a *allocation) String() string {
	if a.host {
		return fmt.Sprintf("pinned memory %d of %d bytes at %#x", a.number, len(a.Bytes), a.Base)
	}
	return fmt.Sprintf("allocation %d of %d bytes at %#x", a.number, len(a.Bytes), a.Base)
}

// space is an address space: allocations sorted by address. Kernels look up addresses while allocations are
// being added, so the list is replaced atomically and existing entries never move.
type space struct {
	list  atomic.Pointer[[]*allocation]
	next  uint64 // the end of the last allocation
	count int
}

// all returns every allocation, including freed device memory.
func (s *space) all() []*allocation {
	if l := s.list.Load(); l != nil {
		return *l
	}
	return nil
}

// before returns the last allocation that starts at or below addr, or nil.
func (s *space) before(addr uint64) *allocation {
	l := s.all()
	i := sort.Search(len(l), func(i int) bool { return l[i].Base > addr })
	if i == 0 {
		return nil
	}
	return l[i-1]
}

// alloc allocates n bytes of device memory.
func (s *space) alloc(c *context, n uint64) *allocation {
	s.count++
	a := &allocation{number: s.count, ctx: c}
	// Use an odd multiple of 256, to catch code that assumes more than the guaranteed alignment.
	a.Base = (s.next+guard+2*alignment-1)/(2*alignment)*(2*alignment) + alignment
	s.next = a.Base + n
	a.Bytes = a.backing(int(n))
	if !c.m.config.NoArithmetic {
		a.poison()
	}
	a.Name = a.String()
	grown := append(s.all(), a)
	s.list.Store(&grown)
	return a
}

// poison fills the start of the allocation with NaNs, and marks all of it as uninitialized.
func (a *allocation) poison() {
	n := len(a.Bytes)
	first := a.Bytes[:min(n, maxPoisonBytes)]
	if fd, err := poisonFile(); err != nil || n < mmapThreshold { // a limit on file sizes can refuse the file
		for filled := copy(first, []byte{poison}); filled < len(first); {
			filled += copy(first[filled:], first[:filled])
		}
	} else if err := mapPoison(first, fd); err != nil {
		panic(fmt.Sprintf("sim: poisoning %v: %v", a, err))
	}
	words := a.backing((n + 63) / 64 * 8)
	a.Written = unsafe.Slice((*uint64)(unsafe.Pointer(&words[0])), len(words)/8)
}

// poisonFile returns the descriptor of an in-memory file of poisonFileBytes. It stays open until the process exits.
var poisonFile = sync.OnceValues(func() (int, error) {
	fd, err := unix.MemfdCreate("poison", unix.MFD_CLOEXEC)
	if err != nil {
		return 0, err
	}
	n, err := unix.Write(fd, bytes.Repeat([]byte{poison}, poisonFileBytes))
	if err == nil && n < poisonFileBytes {
		err = io.ErrShortWrite
	}
	return fd, err
})

// mapPoison replaces the pages of b, the start of an mmap region, with copy-on-write pages of poisonFile.
// Unlike a fill, this costs nothing for memory that stays untouched, as each stream's cuBLAS workspace does.
func mapPoison(b []byte, fd int) error {
	for chunk := range slices.Chunk(b, poisonFileBytes) {
		const protection, flags = unix.PROT_READ | unix.PROT_WRITE, unix.MAP_PRIVATE | unix.MAP_FIXED | unix.MAP_NORESERVE
		if _, err := unix.MmapPtr(fd, 0, unsafe.Pointer(&chunk[0]), uintptr(len(chunk)), protection, flags); err != nil {
			return err
		}
	}
	return nil
}

// backing returns n zeroed bytes of host memory, aligned to 8 bytes.
func (a *allocation) backing(n int) []byte {
	if n >= mmapThreshold {
		b, err := syscall.Mmap(-1, 0, n, syscall.PROT_READ|syscall.PROT_WRITE, syscall.MAP_PRIVATE|syscall.MAP_ANON|syscall.MAP_NORESERVE)
		if err != nil {
			panic(fmt.Sprintf("sim: %d bytes for %v: %v", n, a, err))
		}
		a.maps = append(a.maps, b)
		return b
	}
	words := make([]uint64, (n+7)/8)
	return unsafe.Slice((*byte)(unsafe.Pointer(&words[0])), n)
}

// free marks device memory as freed. Its host pages are emptied but stay mapped until the machine closes,
// so a use-after-free cannot corrupt anything else.
func (a *allocation) free() {
	a.freed.Store(true)
	for _, b := range a.maps {
		_ = syscall.Madvise(b, syscall.MADV_DONTNEED) // best effort: this only saves memory
	}
}

// pin allocates n bytes of pinned memory, followed by a guard page.
func (s *space) pin(c *context, n uint64) (*allocation, error) {
	page := uint64(syscall.Getpagesize())
	size := (n + page - 1) / page * page
	b, err := syscall.Mmap(-1, 0, int(size+page), syscall.PROT_READ|syscall.PROT_WRITE,
		syscall.MAP_PRIVATE|syscall.MAP_ANON|syscall.MAP_NORESERVE)
	if err != nil {
		return nil, refuse(OutOfMemory, "%d bytes of pinned memory: %v", n, err)
	}
	if err := syscall.Mprotect(b[size:], syscall.PROT_NONE); err != nil {
		panic(fmt.Sprintf("sim: the page after pinned memory: %v", err))
	}
	s.count++
	a := &allocation{number: s.count, ctx: c, host: true, maps: [][]byte{b}}
	a.Bytes = b[:n:n]
	a.Base = uint64(uintptr(unsafe.Pointer(&b[0])))
	a.Name = a.String()
	grown := append(slices.Clone(s.all()), a)
	slices.SortFunc(grown, func(a, b *allocation) int { return int(int64(a.Base) - int64(b.Base)) })
	s.list.Store(&grown)
	return a, nil
}

// unpin frees pinned memory, which must not be in use.
func (s *space) unpin(a *allocation) {
	a.freed.Store(true)
	left := slices.DeleteFunc(slices.Clone(s.all()), func(o *allocation) bool { return o == a })
	s.list.Store(&left)
	a.unmap()
}

// unmap releases the allocation's host pages.
func (a *allocation) unmap() {
	for _, b := range a.maps {
		_ = syscall.Munmap(b)
	}
	a.maps = nil
}

func (s *space) unmap() {
	for _, a := range s.all() {
		a.unmap()
	}
	s.list.Store(nil)
}

// at returns the live allocation that contains addr. With unified addressing, that may be device or pinned
// memory.
func (m *Machine) at(addr uint64) (*allocation, error) {
	s := &m.host
	if addr >= deviceBase {
		n := (addr - deviceBase) >> deviceBits
		if n >= uint64(len(m.devices)) {
			return nil, fmt.Errorf("nothing has been allocated at %#x", addr)
		}
		s = &m.devices[n].space
	}
	a := s.before(addr)
	switch {
	case a == nil && s == &m.host:
		return nil, fmt.Errorf("nothing has been allocated at %#x, which could be an address of the host's that is not pinned", addr)
	case a == nil:
		return nil, fmt.Errorf("nothing has been allocated at %#x", addr)
	case addr-a.Base >= uint64(len(a.Bytes)):
		return nil, fmt.Errorf("%#x is %d bytes past the end of %v", addr, addr-a.Base-uint64(len(a.Bytes)), a)
	case a.freed.Load():
		return nil, fmt.Errorf("%#x is in %v, which has been freed", addr, a)
	}
	return a, nil
}

// span is a range of bytes of an allocation.
type span struct {
	*allocation
	off, n uint64
}

// span returns the n bytes at a device address, which must be inside one live allocation.
func (m *Machine) span(addr, n uint64) (span, error) {
	a, err := m.at(addr)
	if err != nil {
		return span{}, err
	}
	off := addr - a.Base
	if n > uint64(len(a.Bytes))-off {
		return span{}, fmt.Errorf("%d bytes at %#x reach %d bytes past the end of %v", n, addr, off+n-uint64(len(a.Bytes)), a)
	}
	return span{a, off, n}, nil
}

// bytes returns the span's memory, or an error if it has been freed since the span was created.
func (s span) bytes() ([]byte, error) {
	if s.freed.Load() {
		return nil, refuse(IllegalAddress, "%v was freed while work that uses it was queued", s.allocation)
	}
	return s.Bytes[s.off : s.off+s.n], nil
}

// markWritten marks the bytes as initialized. Adjacent bytes may be marked concurrently.
func (s span) markWritten() {
	if s.Written == nil {
		return
	}
	for i, end := s.off, s.off+s.n; i < end; {
		bits := ^uint64(0) << (i % 64)
		next := i/64*64 + 64
		if next > end {
			bits &= 1<<(end%64) - 1
		}
		atomic.OrUint64(&s.Written[i/64], bits)
		i = next
	}
}

// unwritten returns the offset of the first uninitialized byte, or -1 if there is none.
func (s span) unwritten() int64 {
	if s.Written == nil {
		return -1
	}
	for i := s.off; i < s.off+s.n; i++ {
		if i%64 == 0 && i+64 <= s.off+s.n && atomic.LoadUint64(&s.Written[i/64]) == ^uint64(0) {
			i += 63
			continue
		}
		if !s.written(i) {
			return int64(i)
		}
	}
	return -1
}

// written reports whether the byte at offset i of the allocation is initialized.
func (s span) written(i uint64) bool {
	return s.Written == nil || atomic.LoadUint64(&s.Written[i/64])>>(i%64)&1 == 1
}

// copyWrittenBits copies the initialized state of each byte from the source of a copy.
func (s span) copyWrittenBits(from span) {
	if s.Written == nil {
		return
	}
	if from.unwritten() < 0 {
		s.markWritten()
		return
	}
	for i := uint64(0); i < s.n; i++ {
		bit := uint64(1) << ((s.off + i) % 64)
		word := &s.Written[(s.off+i)/64]
		if from.written(from.off + i) {
			atomic.OrUint64(word, bit)
		} else {
			atomic.AndUint64(word, ^bit)
		}
	}
}

// memory is the memory that a context's kernels can access: that of its device, and pinned memory.
type memory struct{ *context }

// Find implements ptx.Memory.
func (v memory) Find(addr uint64) (*ptx.Region, error) {
	a, err := v.m.at(addr)
	if err != nil {
		return nil, err
	}
	if !a.host && a.ctx.device != v.device {
		return nil, fmt.Errorf("%#x is memory of device %d, which device %d has no access to", addr, a.ctx.device.number, v.device.number)
	}
	return &a.Region, nil
}
