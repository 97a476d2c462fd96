package jinja

import (
	"slices"
	"strings"
)

// The kinds of builtins.
const (
	filter       = "filter"
	test         = "test"
	function     = "function"
	strMethod    = "str method"
	listMethod   = "list method" // also of tuples, if Python has it
	dictMethod   = "dict method"
	loopMethod   = "loop method"
	cyclerMethod = "cycler method"
)

var methodKinds = []string{strMethod, listMethod, dictMethod, loopMethod, cyclerMethod}

// builtins holds what templates may call, by kind and name.
var builtins = map[string]map[string]*builtin{}

type table map[string]func(*call) Value

func init() {
	for kind, t := range builtinTable() {
		builtins[kind] = map[string]*builtin{}
		for signature, run := range t {
			b := &builtin{kind: kind, signature: signature, run: run}
			b.parseSignature()
			builtins[kind][b.name] = b
		}
	}
}

// builtinTable lists the supported builtins with their signatures, from which
// arguments are checked and bound. Tests compare each entry with Jinja2 and the
// list with docs/reference/templates.md.
func builtinTable() map[string]table {
	length := func(c *call) Value { return c.length(c.self) }
	escape := func(c *call) Value { return c.escape(c.self) }
	return map[string]table{
		filter: {
			"abs":                              absFilter,
			"batch(linecount, fill_with=none)": batchFilter,
			"capitalize":                       recaser(capitalize),
			"center(width=80)":                 func(c *call) Value { return like(c.self, c.justify(c.self, "^", c.args[0], " ")) },
			"count":                            length,

			"d(default_value='', boolean=false)":                      defaultFilter,
			"default(default_value='', boolean=false)":                defaultFilter,
			"dictsort(case_sensitive=false, by='key', reverse=false)": dictSortFilter,

			"e":                       escape,
			"escape":                  escape,
			"first":                   firstFilter,
			"float(default=0.0)":      func(c *call) Value { return c.toFloat(c.self, c.args[0]) },
			"format(*args, **kwargs)": formatFilter,
			"indent(width=4, first=false, blank=false)": indentFilter,
			"int(default=0, base=10)":                   intFilter,
			"items":                                     itemsFilter,
			"join(d='', attribute=none)":                joinFilter,
			"last":                                      lastFilter,
			"length":                                    length,
			"list":                                      func(c *call) Value { return c.sequence(list, slices.Clone(c.iterate(c.self))) },
			"lower":                                     recaser(toLower),
			"map(*args, **kwargs)":                      mapFilter,
			"max(case_sensitive=false, attribute=none)": extreme(">"),
			"min(case_sensitive=false, attribute=none)": extreme("<"),
			"reject(*args)":                   selector(false),
			"rejectattr(attribute, /, *args)": selector(false),
			"replace(old, new, count=none)": func(c *call) Value {
				return c.replace(c.str(c.self), c.str(c.args[0]), c.str(c.args[1]), c.integerOr(c.args[2], -1))
			},
			"reverse":                             reverseFilter,
			"round(precision=0, method='common')": roundFilter,
			"safe":                                func(c *call) Value { return markup(c.str(c.self)) },
			"select(*args)":                       selector(true),
			"selectattr(attribute, /, *args)":     selector(true),
			"string":                              func(c *call) Value { return like(c.self, c.str(c.self)) },
			"sum(attribute=none, start=0)":        sumFilter,
			"title":                               titleFilter,
			"trim(chars=none)":                    stripper(strings.TrimFunc),
			"upper":                               recaser(toUpper),
			"wordcount":                           wordCountFilter,

			"sort(reverse=false, case_sensitive=false, attribute=none)":                 sortFilter,
			"tojson(ensure_ascii=false, indent=none, separators=none, sort_keys=false)": toJSON,
			"truncate(length=255, killwords=false, end='...', leeway=none)":             truncateFilter,
			"unique(case_sensitive=false, attribute=none)":                              uniqueFilter,
		},
		test: {
			"boolean":   hasType("bool"),
			"callable":  hasType("function", "macro", "loop", "Undefined"),
			"defined":   func(c *call) Value { return !isUndefined(c.self) },
			"undefined": hasType("Undefined"),
			"none":      hasType("None"),
			"true":      func(c *call) Value { return c.sameAs(c.self, true) },
			"false":     func(c *call) Value { return c.sameAs(c.self, false) },
			"float":     hasType("float"),
			"integer":   hasType("int"),
			"number":    hasType("bool", "int", "float", "decimal"),
			"string":    hasType("str"),
			"mapping":   hasType("dict"),
			"sequence":  hasType("str", "list", "tuple", "range", "dict", "Undefined"),
			"iterable":  hasType(append(sequenceNames[:], "str", "dict", "loop", "Undefined")...),
			"lower":     hasCase(isLower),
			"upper":     hasCase(isUpper),
			"even":      func(c *call) Value { return c.equal(c.arithmetic("%", c.self, 2), 0, 0) },
			"odd":       func(c *call) Value { return c.equal(c.arithmetic("%", c.self, 2), 1, 0) },

			"divisibleby(num)":  func(c *call) Value { return c.equal(c.arithmetic("%", c.self, c.args[0]), 0, 0) },
			"sameas(other)":     func(c *call) Value { return c.sameAs(c.self, c.args[0]) },
			"in(seq)":           comparer("in"),
			"==(b, /)":          comparer("=="),
			"eq(b, /)":          comparer("=="),
			"equalto(b, /)":     comparer("=="),
			"!=(b, /)":          comparer("!="),
			"ne(b, /)":          comparer("!="),
			"<(b, /)":           comparer("<"),
			"lt(b, /)":          comparer("<"),
			"lessthan(b, /)":    comparer("<"),
			"<=(b, /)":          comparer("<="),
			"le(b, /)":          comparer("<="),
			">(b, /)":           comparer(">"),
			"gt(b, /)":          comparer(">"),
			"greaterthan(b, /)": comparer(">"),
			">=(b, /)":          comparer(">="),
			"ge(b, /)":          comparer(">="),
		},
		function: {
			"cycler(*args)":              func(c *call) Value { return &cycler{items: c.cycleItems()} },
			"dict(*args, **kwargs)":      dictFunction,
			"joiner(sep=', ')":           func(c *call) Value { c.alloc(1, itemBytes); return &joiner{separator: c.args[0]} },
			"namespace(*args, **kwargs)": namespaceFunction,
			"raise_exception(message)":   func(c *call) Value { panic(fail("%.1000s", c.str(c.args[0]))) },
			"range(*args)":               rangeFunction,
			"strftime_now(format)":       strftimeNow,
		},
		strMethod: {
			"capitalize()":                   recaser(capitalize),
			"center(width, fillchar=' ', /)": justifier("^"),
			"format(*args, **kwargs)":        formatMethod,
			"isalnum()":                      allChars(isAlphanumeric),
			"isalpha()":                      allChars(isLetter),
			"isdigit()":                      allChars(isDigit),
			"islower()":                      hasCase(isLower),
			"isspace()":                      allChars(isSpace),
			"isupper()":                      hasCase(isUpper),
			"join(iterable, /)":              joinMethod,
			"ljust(width, fillchar=' ', /)":  justifier("<"),
			"lower()":                        recaser(toLower),
			"lstrip(chars=none, /)":          stripper(strings.TrimLeftFunc),
			"partition(sep, /)":              partitioner(false),
			"removeprefix(prefix, /)":        func(c *call) Value { return strings.TrimPrefix(c.str(c.self), c.text(c.args[0])) },
			"removesuffix(suffix, /)":        func(c *call) Value { return strings.TrimSuffix(c.str(c.self), c.text(c.args[0])) },
			"replace(old, new, count=-1, /)": func(c *call) Value {
				return c.replace(c.str(c.self), c.text(c.args[0]), c.text(c.args[1]), c.integer(c.args[2]))
			},
			"rjust(width, fillchar=' ', /)": justifier(">"),
			"rpartition(sep, /)":            partitioner(true),
			"rsplit(sep=none, maxsplit=-1)": splitter(true),
			"rstrip(chars=none, /)":         stripper(strings.TrimRightFunc),
			"split(sep=none, maxsplit=-1)":  splitter(false),
			"splitlines(keepends=false)":    splitLinesMethod,
			"strip(chars=none, /)":          stripper(strings.TrimFunc),
			"title()":                       recaser(titleCase),
			"upper()":                       recaser(toUpper),
			"zfill(width, /)":               zfillMethod,

			"count(sub, start=none, end=none, /)":         countMethod,
			"endswith(suffix, start=none, end=none, /)":   affixTest(strings.HasSuffix),
			"find(sub, start=none, end=none, /)":          finder(strings.Index),
			"index(sub, start=none, end=none, /)":         indexMethod,
			"rfind(sub, start=none, end=none, /)":         finder(strings.LastIndex),
			"startswith(prefix, start=none, end=none, /)": affixTest(strings.HasPrefix),
		},
		listMethod: {
			"append(object, /)":        func(c *call) Value { return c.splice(c.length(c.self), 0, c.args[0]) },
			"count(value, /)":          listCountMethod,
			"extend(iterable, /)":      func(c *call) Value { return c.splice(c.length(c.self), 0, c.items(c.args[0])...) },
			"index(value, /)":          listIndexMethod,
			"insert(index, object, /)": insertMethod,
			"pop(index=-1, /)":         listPopMethod,
		},
		dictMethod: {
			"get(key, default=none, /)": getMethod,
			"items()":                   func(c *call) Value { return c.view(c.self, itemsView) },
			"keys()":                    func(c *call) Value { return c.view(c.self, keysView) },
			"pop(key, /, *args)":        dictPopMethod,
			"update(*args, **kwargs)":   func(c *call) Value { c.update(c.mapping(c.self)); return nil },
			"values()":                  func(c *call) Value { return c.view(c.self, valuesView) },
		},
		loopMethod: {
			"cycle(*args)": func(c *call) Value { return c.cycleItems()[c.self.(*loop).index%len(c.extra.positional)] },
		},
		cyclerMethod: {
			"next()":  nextMethod,
			"reset()": func(c *call) Value { c.self.(*cycler).at = 0; return nil },
		},
	}
}

func comparer(op string) func(*call) Value {
	return func(c *call) Value { return c.compare(op, c.self, c.args[0]) }
}

// hasType tests for one of the types, as typeName gives them. A cell that spells
// a number has the number's type.
func hasType(names ...string) func(*call) Value {
	return func(c *call) Value {
		v := c.self
		if x, ok := v.(*cell); ok && x.typed() != nil {
			v = x.typed()
			if slices.Contains(names, "str") {
				panic(x.ambiguous("a test of its type"))
			}
		}
		return slices.Contains(names, typeName(v))
	}
}
