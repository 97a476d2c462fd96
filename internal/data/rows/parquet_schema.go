package rows

import (
	"errors"
	"time"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/parquet-go/parquet-go/deprecated"
	"github.com/parquet-go/parquet-go/format"
)

// parquetField is an element of a file's schema.
type parquetField struct {
	*format.SchemaElement
	children []*parquetField
	index    int // of a leaf, among the column chunks of a row group
}

// parseParquetSchema builds the tree that elements lists in depth-first order.
func parseParquetSchema(elements []format.SchemaElement) (*parquetField, error) {
	if len(elements) > maxFields {
		return nil, errSchemaSize
	}
	leaves := 0
	var parse func(depth int) (*parquetField, error)
	parse = func(depth int) (*parquetField, error) {
		if len(elements) == 0 {
			return nil, errors.New("the schema is cut short")
		} else if depth > 2*maxNesting { // a list takes two levels
			return nil, errSchemaSize
		}
		f := &parquetField{SchemaElement: &elements[0], index: leaves}
		elements = elements[1:]
		if depth > 0 && f.isLeaf() {
			leaves++
		}
		for range f.NumChildren.V {
			child, err := parse(depth + 1)
			if err != nil {
				return nil, err
			}
			f.children = append(f.children, child)
		}
		return f, nil
	}
	return parse(0)
}

func (f *parquetField) isLeaf() bool   { return f.Type.Valid && f.NumChildren.V <= 0 }
func (f *parquetField) repeated() bool { return f.RepetitionType.V == format.Repeated }

// logicalType returns the annotation, translating the converted types of old writers.
func (f *parquetField) logicalType() format.LogicalTypeValue {
	if f.LogicalType.Value != nil || !f.ConvertedType.Valid {
		return f.LogicalType.Value
	}
	millis, micros := format.TimeUnit{Value: &format.MilliSeconds{}}, format.TimeUnit{Value: &format.MicroSeconds{}}
	switch f.ConvertedType.V {
	case deprecated.UTF8, deprecated.Enum:
		return &format.StringType{}
	case deprecated.Map, deprecated.MapKeyValue:
		return &format.MapType{}
	case deprecated.List:
		return &format.ListType{}
	case deprecated.Decimal:
		return &format.DecimalType{Scale: f.Scale.V}
	case deprecated.Date:
		return &format.DateType{}
	case deprecated.TimeMillis:
		return &format.TimeType{Unit: millis}
	case deprecated.TimeMicros:
		return &format.TimeType{Unit: micros}
	case deprecated.TimestampMillis:
		return &format.TimestampType{IsAdjustedToUTC: true, Unit: millis}
	case deprecated.TimestampMicros:
		return &format.TimestampType{IsAdjustedToUTC: true, Unit: micros}
	case deprecated.Uint8, deprecated.Uint16, deprecated.Uint32, deprecated.Uint64:
		return &format.IntType{}
	case deprecated.Json:
		return &format.JsonType{}
	case deprecated.Bson:
		return &format.BsonType{}
	}
	return nil
}

// nodeBuilder makes the nodes of one column. Each hint is the field's
// counterpart in the stored Arrow schema, or zero.
type nodeBuilder struct {
	e      *encoder
	reader *parquetReader
	leaves []*parquetLeaf
}

// field makes the node of a field whose parent is present at the levels at.
func (b *nodeBuilder) field(f *parquetField, hint arrow.Field, at levels, inStruct bool) *parquetNode {
	switch f.RepetitionType.V {
	case format.Repeated:
		return b.list(at, func(at levels) *parquetNode { return b.value(f, childHint(hint, 0), at, inStruct) })
	case format.Optional:
		at.def++
	}
	return b.value(f, hint, at, inStruct)
}

func (b *nodeBuilder) list(at levels, element func(levels) *parquetNode) *parquetNode {
	first := len(b.leaves)
	child := element(levels{at.def + 1, at.rep + 1})
	return &parquetNode{scalar{Type: &Type{Kind: List, Name: "list", Elem: child.Type}}, at, []*parquetNode{child}, b.leaves[first:]}
}

// value makes the node of one occurrence of a field, which is present at the levels at.
func (b *nodeBuilder) value(f *parquetField, hint arrow.Field, at levels, inStruct bool) *parquetNode {
	first := len(b.leaves)
	if f.isLeaf() {
		b.leaves = append(b.leaves, &parquetLeaf{reader: b.reader, field: f, column: b.e.column.name, max: at})
		s, corrected := parquetScalar(f, hint, inStruct)
		if corrected && s.Type != nil {
			b.e.corrected(s.Name)
		}
		return &parquetNode{scalar: s, at: at, leaves: b.leaves[first:]}
	}
	_, isList := f.logicalType().(*format.ListType)
	_, isMap := f.logicalType().(*format.MapType)
	if (isList || isMap) && len(f.children) == 1 && f.children[0].repeated() {
		return b.collection(f, isMap, childHint(hint, 0), at, inStruct)
	}
	n := &parquetNode{Type: &Type{Kind: Struct, Name: "struct"}, at: at}
	for i, child := range f.children {
		n.children = append(n.children, b.field(child, childHint(hint, i), at, true))
		n.Fields = append(n.Fields, Field{child.Name, n.children[i].Type})
	}
	if _, ok := f.logicalType().(*format.VariantType); ok {
		n.scalar = unsupportedScalar("variant")
	}
	n.leaves = b.leaves[first:]
	return n
}

// collection makes a list or a map, by the backward-compatibility rules in
// Parquet's LogicalTypes.md.
func (b *nodeBuilder) collection(f *parquetField, isMap bool, hint arrow.Field, at levels, inStruct bool) *parquetNode {
	inner := f.children[0]
	if isMap && len(inner.children) == 2 {
		b.e.corrected("map")
		first, entry := len(b.leaves), levels{at.def + 1, at.rep + 1}
		key := b.field(inner.children[0], childHint(hint, 0), entry, inStruct)
		value := b.field(inner.children[1], childHint(hint, 1), entry, inStruct)
		return &parquetNode{
			scalar{Type: &Type{Kind: Map, Name: "map", Key: key.Type, Elem: value.Type}},
			at,
			[]*parquetNode{key, value},
			b.leaves[first:],
		}
	}
	return b.list(at, func(at levels) *parquetNode {
		if len(inner.children) != 1 || inner.children[0].repeated() || inner.Name == "array" || inner.Name == f.Name+"_tuple" {
			return b.value(inner, hint, at, inStruct)
		}
		return b.field(inner.children[0], hint, at, inStruct)
	})
}

func childHint(hint arrow.Field, i int) arrow.Field {
	t, _ := storageOf(hint)
	if nested, ok := t.(arrow.NestedType); ok && i < nested.NumFields() {
		return nested.Fields()[i]
	}
	return arrow.Field{}
}

func unitOf(unit format.TimeUnit) time.Duration {
	switch unit.Value.(type) {
	case *format.MilliSeconds:
		return time.Millisecond
	case *format.MicroSeconds:
		return time.Microsecond
	}
	return time.Nanosecond
}

// parquetScalar returns a leaf's type, and whether earlier releases printed it differently.
func parquetScalar(f *parquetField, hint arrow.Field, inStruct bool) (s scalar, corrected bool) {
	stored, extension := storageOf(hint)
	physical := f.Type.V
	isInteger := physical == format.Int32 || physical == format.Int64
	isBytes := physical == format.ByteArray || physical == format.FixedLenByteArray
	isFixed := func(size int32) bool { return physical == format.FixedLenByteArray && f.TypeLength.V == size }
	switch t := f.logicalType().(type) {
	case *format.NullType:
		return nullScalar, false
	case *format.StringType, *format.EnumType:
		if isBytes && extension == "arrow.json" {
			return jsonScalar, true
		} else if isBytes {
			return stringScalar, false
		}
	case *format.JsonType:
		if isBytes {
			return jsonScalar, true
		}
	case *format.UUIDType:
		if isFixed(16) {
			return uuidScalar, true
		}
	case *format.Float16Type:
		if isFixed(2) {
			return floatScalar, true
		}
	case *format.DecimalType:
		if isInteger || isBytes {
			return decimalScalar(int(t.Scale), isBytes), true
		}
	case *format.DateType:
		if isInteger {
			return dateScalar(1), true
		}
	case *format.TimeType:
		if isInteger {
			return timeScalar(unitOf(t.Unit)), true
		}
	case *format.TimestampType:
		zone := ""
		if original, ok := stored.(*arrow.TimestampType); ok && t.IsAdjustedToUTC && original.TimeZone != "" {
			zone = original.TimeZone
		} else if t.IsAdjustedToUTC {
			zone = "UTC"
		}
		if !isInteger {
			return unsupportedScalar("timestamp of more than 64 bits"), false
		}
		return timestampScalar(unitOf(t.Unit), zone), true
	case *format.IntType:
		if isInteger && !t.IsSigned {
			return unsignedScalar, false
		}
	case *format.BsonType:
		return unsupportedScalar("BSON"), false
	case *format.GeometryType, *format.GeographyType:
		return unsupportedScalar("geometry"), false
	}
	duration, isDuration := stored.(*arrow.DurationType)
	switch {
	case f.ConvertedType.Valid && f.ConvertedType.V == deprecated.Interval:
		return unsupportedScalar("interval"), false
	case physical == format.Int64 && isDuration:
		return durationScalar(duration.Unit.Multiplier()), true
	case physical == format.Boolean:
		return boolScalar, false
	case isInteger && extension == "arrow.bool8":
		return boolScalar, true
	case isInteger:
		return signedScalar, false
	case physical == format.Int96:
		return int96Scalar, true
	case isFixed(16) && extension == "arrow.uuid":
		return uuidScalar, true
	case isBytes:
		return binaryScalar(inStruct), false
	}
	return floatScalar, physical == format.Float
}

// binaryLeaves reports for each leaf whether it holds bytes that are not text.
func (f *parquetField) binaryLeaves() (isBinary []bool) {
	if f.isLeaf() {
		return []bool{f.Type.V == format.ByteArray && f.logicalType() == nil}
	}
	for _, child := range f.children {
		isBinary = append(isBinary, child.binaryLeaves()...)
	}
	return isBinary
}
