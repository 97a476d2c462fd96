package rows

import (
	"slices"
	"strings"
)

// Item returns the row that stands for one item of r's nested lists. object is r with the item in place of
// each list, position tells it from r's other items, and lists has the keys that lead to each list from the
// item of the one before.
func (r Row) Item(object, position string, lists [][]string) Row {
	r.object, r.item = object, position
	r.schema = r.schema.withItems(lists)
	return r
}

// itemMark precedes an item's position in Row.Where.
const itemMark = ", item "

// IsItem reports whether the row is a result of Item.
func (r Row) IsItem() bool { return r.item != "" }

// AreSiblings reports whether two results of Row.Where name items of the same row of a file.
func AreSiblings(a, b string) bool {
	parent := strings.TrimRight(a, "0123456789.")
	return strings.HasSuffix(parent, itemMark) && parent == strings.TrimRight(b, "0123456789.")
}

// withItems returns t with the type of its elements in place of each of the lists.
func (t *Type) withItems(lists [][]string) *Type {
	switch {
	case t == nil || t.Kind == Cell || len(lists) == 0:
		return t
	case len(lists[0]) == 0 && t.Kind == List:
		return t.Elem.withItems(lists[1:])
	case len(lists[0]) == 0: // a list in a string has no types
		return nil
	}
	key, rest := lists[0][0], slices.Concat([][]string{lists[0][1:]}, lists[1:])
	own := *t
	own.Fields = slices.Clone(t.Fields)
	if i := slices.IndexFunc(own.Fields, func(f Field) bool { return f.Name == key }); i >= 0 {
		own.Fields[i].Type = own.Fields[i].Type.withItems(rest)
	} else if t.Kind == Map {
		own.Fields = append(own.Fields, Field{key, t.Elem.withItems(rest)})
	} else {
		return nil
	}
	return &own
}
