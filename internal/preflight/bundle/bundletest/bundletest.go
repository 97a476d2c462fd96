// Package bundletest makes small stand-ins for the gofsdp binary, for tests.
package bundletest

import (
	"cmp"
	"debug/elf"
	"encoding/binary"
	"strings"
)

// Program describes an executable. The zero value is a linux/amd64 gofsdp with cgo.
type Program struct {
	Machine elf.Machine
	Loader  string // the ELF interpreter, or "none"
	Modules string // the path, mod and dep lines of the build information
	Setting string // a build setting, such as CGO_ENABLED=0
}

// Bytes returns an ELF file that has only a loader's name and Go's build information.
func (p Program) Bytes() []byte {
	const (
		headerSize, segmentSize, sectionSize = 64, 56, 64
		sectionsOffset                       = headerSize + 2*segmentSize
		dataOffset                           = sectionsOffset + 3*sectionSize
		dataAddress                          = 1 << 20
		sectionNames                         = "\x00.go.buildinfo\x00"
	)
	sentinel := strings.Repeat("-", 16)
	info := cmp.Or(p.Modules, "mod\tgithub.com/gofsdp/gofsdp\t(devel)\t") + "\nbuild\t" + cmp.Or(p.Setting, "CGO_ENABLED=1") + "\n"
	data := append([]byte("\xff Go buildinf:\x08\x02"), make([]byte, 16)...) // see package debug/buildinfo
	for _, s := range []string{"go1.27", sentinel + info + sentinel} {
		data = append(binary.AppendUvarint(data, uint64(len(s))), s...)
	}
	loader, loaderType := cmp.Or(p.Loader, "/lib64/ld-linux-x86-64.so.2")+"\x00", elf.PT_INTERP
	if p.Loader == "none" {
		loaderType = elf.PT_NULL
	}
	size := uint64(len(data))
	namesOffset := dataOffset + size
	loaderOffset := namesOffset + uint64(len(sectionNames))
	file, _ := binary.Append(nil, binary.LittleEndian, struct {
		elf.Header64
		Segments [2]elf.Prog64
		Sections [3]elf.Section64
	}{
		elf.Header64{
			Ident: [16]byte{0x7f, 'E', 'L', 'F', 2, 1, 1}, Machine: uint16(cmp.Or(p.Machine, elf.EM_X86_64)), Version: 1,
			Phoff: headerSize, Phentsize: segmentSize, Phnum: 2,
			Shoff: sectionsOffset, Shentsize: sectionSize, Shnum: 3, Shstrndx: 2,
		},
		[2]elf.Prog64{
			{Type: uint32(elf.PT_LOAD), Flags: uint32(elf.PF_W), Off: dataOffset, Vaddr: dataAddress, Filesz: size, Memsz: size},
			{Type: uint32(loaderType), Off: loaderOffset, Filesz: uint64(len(loader))},
		},
		[3]elf.Section64{
			{},
			{Name: 1, Type: uint32(elf.SHT_PROGBITS), Addr: dataAddress, Off: dataOffset, Size: size},
			{Type: uint32(elf.SHT_STRTAB), Off: namesOffset, Size: uint64(len(sectionNames))},
		},
	})
	return append(append(file, data...), sectionNames+loader...)
}
