package promptfile

import (
	"context"
	"fmt"
	"os"
	"slices"
	"sync"
	"unsafe"

	"golang.org/x/sys/unix"
)

// residentBytes is how much of a mapping a sequential pass reads before it releases the pages.
const residentBytes = 8 << 20

// large holds the mappings that exceed residentBytes.
var large struct {
	sync.Mutex
	mappings [][]byte
	blocks   []uintptr // that Touch has seen since the last release
}

// Open maps and verifies a file. A missing one gives an error that is fs.ErrNotExist.
//
// The mapping lasts as long as the process, because the rows' strings point into it and callers may keep
// those. It costs only address space: its pages belong to the page cache, which all processes share.
func Open(ctx context.Context, path string, key [32]byte) (*File, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return nil, err
	}
	if info.Size() == 0 {
		return nil, fmt.Errorf("%s: %w: it is empty", path, ErrDamaged)
	}
	mapped, err := unix.Mmap(int(f.Fd()), 0, int(info.Size()), unix.PROT_READ, unix.MAP_SHARED)
	if err != nil {
		return nil, fmt.Errorf("%s: cannot be mapped: %w", path, err)
	}
	if len(mapped) > residentBytes {
		large.Lock()
		large.mappings = append(large.mappings, mapped)
		large.Unlock()
	}
	file, err := Parse(ctx, mapped, key)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return file, nil
}

// release drops the mapped pages from the resident set. They stay in the page cache and remain readable.
func release() {
	large.Lock()
	defer large.Unlock()
	for _, mapped := range large.mappings {
		_ = unix.Madvise(mapped, unix.MADV_DONTNEED) // only advice
	}
	large.blocks = large.blocks[:0]
}

// Touch is called by a loop over many rows before it reads one, with any text of that row. It releases the mapped
// pages as the loop proceeds, so that the process's resident memory does not grow to the size of the file.
func Touch(text string) {
	const blockBytes = 2 << 20 // one page fault may map as much
	address := uintptr(unsafe.Pointer(unsafe.StringData(text)))
	holdsText := func(mapped []byte) bool { return address-uintptr(unsafe.Pointer(&mapped[0])) < uintptr(len(mapped)) }
	large.Lock()
	if block := address / blockBytes; !slices.Contains(large.blocks, block) && slices.ContainsFunc(large.mappings, holdsText) {
		large.blocks = append(large.blocks, block)
	}
	full := len(large.blocks) > residentBytes/blockBytes
	large.Unlock()
	if full {
		release()
	}
}
