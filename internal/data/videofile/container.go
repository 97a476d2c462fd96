package videofile

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"io"
	"math"
	"math/bits"
	"slices"
	"strings"
)

// firstBoxes are the types that an MP4 or MOV file starts with.
var firstBoxes = strings.Fields("ftyp styp moov mdat wide free skip pnot uuid")

// checkContainer refuses a file of another format, or one that is shorter than its headers say. sized is false if
// those do not give its size.
func checkContainer(f io.ReaderAt, size int64) (sized bool, _ error) {
	head := make([]byte, 4096)
	n, _ := f.ReadAt(head, 0) // hashing reports a failure
	hasAt := func(offset int, magic string) bool { return bytes.HasPrefix(head[offset:], []byte(magic)) }
	var declared uint64
	remedy := "copy or download it again"
	switch {
	case n == 0:
		return false, badFilef("the video is empty; replace it")
	case slices.Contains(firstBoxes, string(head[4:8])):
		declared = mp4Size(f, uint64(size))
	case hasAt(0, "\x1a\x45\xdf\xa3"):
		declared = matroskaSize(head)
	case hasAt(0, "RIFF") && hasAt(8, "AVI"):
		if length := binary.LittleEndian.Uint32(head[4:]); length != 0 && length != 1<<32-1 {
			declared = uint64(length) // some writers count the 8 bytes of this header too
		}
	case hasAt(0, "FLV"):
		declared, remedy = flvSize(f, head, uint64(size)), remedy+", or, if it is a recording that was interrupted, "+convertAdvice
	case hasAt(0, "GIF8"):
		if isCutGIF(io.NewSectionReader(f, 0, size)) {
			return false, badFilef("the video is incomplete: it ends inside a frame; %s", remedy)
		}
	case isTransportStream(head):
		return false, badFilef("the video is an MPEG transport stream, which is not supported; " +
			"copy it into an MP4 file with: ffmpeg -i FILE -an -c:v copy NEW.mp4")
	case hasAt(0, "version https://git-lfs"):
		return false, badFilef("the file is a Git LFS pointer, not a video; run git lfs pull")
	default:
		return false, badFilef("the video is not an MP4, MOV, WebM, Matroska, AVI, FLV or GIF file; %s", convertAdvice)
	}
	if declared > uint64(size) {
		return false, badFilef("the video is incomplete: it has %d of at least %d bytes; %s", size, declared, remedy)
	}
	return declared > 0, nil
}

// mp4Size returns the end of the last top-level box with frames or their index (ISO/IEC 14496-12, 4.2), or 0 if it is unknown.
func mp4Size(f io.ReaderAt, size uint64) (end uint64) {
	const maxBoxes = 1 << 16
	var box [16]byte
	for at, boxes := uint64(0), 0; at+8 <= size; boxes++ {
		clear(box[:])
		f.ReadAt(box[:], int64(at)) // the last box may be shorter
		length := uint64(binary.BigEndian.Uint32(box[:]))
		if length == 1 {
			length = min(binary.BigEndian.Uint64(box[8:]), 1<<62)
		}
		isNeeded := slices.Contains([]string{"mdat", "moov", "moof"}, string(box[4:8]))
		if boxes == maxBoxes || length < 8 && isNeeded {
			return 0
		} else if length < 8 { // phones append data of their own
			break
		}
		at += length
		if isNeeded {
			end = at
		}
	}
	return end
}

// matroskaSize returns the end of the segment that follows the EBML header (RFC 8794, 6), or 0 if it is unknown.
func matroskaSize(head []byte) uint64 {
	const idBytes, maxSizeBytes = 4, 8
	end := uint64(0)
	for _, id := range []string{"\x1a\x45\xdf\xa3", "\x18\x53\x80\x67"} {
		if end+idBytes+maxSizeBytes > uint64(len(head)) || !bytes.HasPrefix(head[end:], []byte(id)) || head[end+idBytes] == 0 {
			return 0
		}
		field := head[end+idBytes:]
		n := uint64(bits.LeadingZeros8(field[0]) + 1)
		unknown := uint64(1)<<(7*n) - 1
		length := binary.BigEndian.Uint64(field) >> (64 - 8*n) & unknown
		if length == unknown {
			return 0
		}
		end += idBytes + n + length
	}
	return end
}

// isTransportStream looks for the sync bytes of three packets (ITU-T H.222.0, 2.4.3). In M2TS, four bytes precede each.
func isTransportStream(head []byte) bool {
	const packet, sync = 188, 0x47
	return slices.ContainsFunc([]int{0, 4}, func(prefix int) bool {
		stride := prefix + packet
		return head[prefix] == sync && head[prefix+stride] == sync && head[prefix+2*stride] == sync
	})
}

// flvSize returns the size that the metadata gives, or else the end of the last tag (FLV 10.1, annex E).
func flvSize(f io.ReaderAt, head []byte, size uint64) (end uint64) {
	const audio, video, script, backPointer = 8, 9, 18, 4
	if _, value, _ := bytes.Cut(head, []byte("\x00\x08filesize\x00")); len(value) >= 8 {
		if declared := math.Float64frombits(binary.BigEndian.Uint64(value)); declared >= 1 && declared < 1<<62 {
			return uint64(declared)
		}
	}
	var tag [11]byte
	for at := uint64(binary.BigEndian.Uint32(head[5:])) + backPointer; at < size; at = end + backPointer {
		clear(tag[:])
		f.ReadAt(tag[:], int64(at)) // the last tag may be shorter
		if !slices.Contains([]byte{audio, video, script}, tag[0]) {
			break
		}
		end = at + uint64(len(tag)) + uint64(binary.BigEndian.Uint32(tag[:])&(1<<24-1))
	}
	return end
}

// isCutGIF reports whether a file ends inside one of its blocks (GIF89a, appendix B). Some complete ones lack the trailer.
func isCutGIF(f io.Reader) (isCut bool) {
	const extension, image = 0x21, 0x2c
	r := bufio.NewReader(f)
	// read skips n bytes, and returns the next one, or 0 after the end.
	read := func(n int) byte {
		r.Discard(n) // ReadByte then fails too
		b, err := r.ReadByte()
		isCut = isCut || err != nil
		return b
	}
	paletteBytes := func(flags byte) int { return int(flags>>7) * 3 << (flags&7 + 1) }
	read(paletteBytes(read(10)) + 1)
	for !isCut {
		switch kind, _ := r.ReadByte(); kind {
		case extension:
			read(0)
		case image:
			read(paletteBytes(read(8)))
		default:
			return false
		}
		for length := read(0); length > 0; {
			length = read(int(length))
		}
	}
	return true
}
