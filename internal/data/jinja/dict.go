package jinja

import "slices"

// Dict is a dict that keeps the order of its keys. The zero value is empty.
type Dict struct {
	entries []entry
	index   map[Value]int // by hash; nil while the dict is small
	changes int
}

// entry is a member of a Dict. Equal keys, such as 1 and 1.0, have the same hash.
type entry struct{ hash, key, value Value }

// Set adds or replaces a member.
func (d *Dict) Set(key string, value Value) {
	var k Value = key
	d.set(entry{k, k, value})
}

func (d *Dict) set(e entry) {
	const small = 8
	if i := d.find(e.hash); i >= 0 {
		d.entries[i].value = e.value
		return
	}
	if d.entries == nil {
		d.entries = make([]entry, 0, 2)
	}
	d.entries = append(d.entries, e)
	if d.index != nil {
		d.index[e.hash] = len(d.entries) - 1
	} else if len(d.entries) > small {
		d.index = make(map[Value]int)
		for i, e := range d.entries {
			d.index[e.hash] = i
		}
	}
}

func (d *Dict) find(hash Value) int {
	if d.index == nil {
		return slices.IndexFunc(d.entries, func(e entry) bool { return e.hash == hash })
	} else if i, ok := d.index[hash]; ok {
		return i
	}
	return -1
}

func (r *rendering) dict() *Dict {
	r.alloc(1, entryBytes)
	return &Dict{}
}

func (r *rendering) hash(key Value) Value {
	switch k := key.(type) {
	case string:
		r.scan(k)
		return key
	case nil, int:
		return key
	case bool:
		return boolToInt(k)
	case float64:
		if n, ok := exactInt(k); ok {
			return n
		}
		return key
	case undefined:
		return undefined{}
	case markup, *cell:
		return r.hash(r.text(k))
	case *opaque:
		if k.typeName == "int" {
			r.scan(k.text)
			return markup(k.text) // a type that no other hash has
		}
	case *sequence:
		if k.kind == list {
			panic(fail("a list cannot be a key"))
		}
	case *Dict:
		panic(fail("a dict cannot be a key"))
	}
	panic(unsupported("%s as a key", describe(key)))
}

// find returns the index of key in d, or -1. A cell matches its text, or else its number.
func (r *rendering) find(d *Dict, key Value) int {
	i := d.find(r.hash(key))
	if c, ok := key.(*cell); ok && i < 0 && c.typed() != nil {
		return d.find(r.hash(c.typed()))
	}
	return i
}

func (r *rendering) setItem(d *Dict, key, value Value) {
	n := len(d.entries)
	d.set(entry{r.hash(key), key, value})
	r.alloc(len(d.entries)-n, entryBytes)
	d.changes++
}
