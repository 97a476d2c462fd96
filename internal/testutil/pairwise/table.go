package pairwise

import (
	"math/rand/v2"
	"slices"
)

// Table describes cases with too many factors for Product and Cover, which list all combinations.
type Table []Row

// Row is a factor of a Table.
type Row struct {
	Name   string
	Values []string
	// Allows reports whether a case may have the value. It sees only the earlier rows; nil allows all.
	// A case that may have none of the values gets "".
	Allows func(c Choice, value string) bool
}

// Choice is a case of a Table: a value for each row, by name.
type Choice map[string]string

// Draw returns a random case.
func (t Table) Draw(random *rand.Rand) Choice {
	c, _ := t.complete(make([]int, len(t)), func(_ int, allowed []int) int { return allowed[random.IntN(len(allowed))] })
	return c
}

// complete calls pick for each row that has allowed values, with their indexes. It returns the case, and at
// with the chosen indexes; that of "" for want of a value is the number of values.
func (t Table) complete(at []int, pick func(row int, allowed []int) int) (Choice, []int) {
	c := make(Choice, len(t))
	var allowed []int
	for i, row := range t {
		allowed = allowed[:0]
		for v, value := range row.Values {
			if row.Allows == nil || row.Allows(c, value) {
				allowed = append(allowed, v)
			}
		}
		at[i] = len(row.Values)
		if len(allowed) > 0 {
			at[i] = pick(i, allowed)
			c[row.Name] = row.Values[at[i]]
		}
	}
	return c, at
}

// repair returns the case nearest to at: a value that is not allowed becomes the first that is.
func (t Table) repair(at []int) (Choice, []int) {
	return t.complete(make([]int, len(t)), func(row int, allowed []int) int {
		if slices.Contains(allowed, at[row]) {
			return at[row]
		}
		return allowed[0]
	})
}

// Cover returns cases with every pair of values that occurs in that many random cases. The first ones have
// the most new pairs, so a prefix is a good sample.
func (t Table) Cover(seed uint64, samples int) (cover []Choice) {
	sizes := make([]Factor[Choice], len(t))
	for i, row := range t {
		sizes[i] = make(Factor[Choice], len(row.Values)+1)
	}
	p := newPairs(sizes)
	random := rand.New(rand.NewPCG(seed, 0))
	var witnesses [][]int // each pair occurs in one of them
	for range samples {
		_, at := t.complete(make([]int, len(t)), func(_ int, allowed []int) int { return allowed[random.IntN(len(allowed))] })
		if p.turn(at, false) > 0 {
			witnesses = append(witnesses, at)
		}
	}
	for {
		best := slices.MaxFunc(witnesses, func(a, b []int) int { return p.count(a) - p.count(b) })
		if p.count(best) == 0 {
			return cover
		}
		c, at := t.repair(t.improve(best, p))
		p.turn(at, true)
		cover = append(cover, c)
	}
}

// improve changes one value of a case after another while that adds new pairs.
func (t Table) improve(at []int, p *pairs) []int {
	most := p.count(at)
	for improved := true; improved; {
		improved = false
		for i, row := range t {
			for v := range row.Values {
				changed := slices.Clone(at)
				changed[i] = v
				_, changed = t.repair(changed)
				if n := p.count(changed); n > most {
					at, most, improved = changed, n, true
				}
			}
		}
	}
	return at
}

// pairs remembers which pairs of values have met. Unlike pairSet, it holds any number of values.
type pairs struct {
	first  []int  // by factor: the number of its first value, counted over all factors
	values int    // of all factors
	met    []bool // by number of the one value, and of the other
}

func newPairs[T any](factors []Factor[T]) *pairs {
	p := &pairs{}
	for _, f := range factors {
		p.first = append(p.first, p.values)
		p.values += len(f)
	}
	p.met = make([]bool, p.values*p.values)
	for i := range p.met {
		p.met[i] = true // until a case shows that it can be
	}
	return p
}

// turn marks the pairs of a case as met or not, and returns how many were
// otherwise.
func (p *pairs) turn(c []int, met bool) (changed int) {
	for i := range c {
		row := p.met[(p.first[i]+c[i])*p.values:]
		for j := i + 1; j < len(c); j++ {
			if x := &row[p.first[j]+c[j]]; *x != met {
				*x = met
				changed++
			}
		}
	}
	return changed
}

// count returns how many of a case's pairs have not met.
func (p *pairs) count(c []int) (n int) {
	for i := range c {
		row := p.met[(p.first[i]+c[i])*p.values:]
		for j := i + 1; j < len(c); j++ {
			if !row[p.first[j]+c[j]] {
				n++
			}
		}
	}
	return n
}
