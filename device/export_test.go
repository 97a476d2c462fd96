package device

// Mapped returns the bytes that the View maps.
func (v *View) Mapped() (n int64) {
	v.mu.Lock()
	defer v.mu.Unlock()
	for _, s := range v.maps {
		n += int64(len(s.bytes))
	}
	return n
}

var AddrOf = addrOf
