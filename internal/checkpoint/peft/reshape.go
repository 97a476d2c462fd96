package peft

import (
	"sync"

	"github.com/gofsdp/gofsdp/model"
)

// Reshape returns the weights of base, a model of the shape from, as those of a model of the shape to. Its
// head may be untied, and its vocabulary larger. The added rows of a table are the mean of the others.
func Reshape(base ReadFunc, from, to model.Config) ReadFunc {
	if from.Tied == to.Tied && from.Vocab >= to.Vocab {
		return base
	}
	means := map[string]func() []float32{}
	for _, table := range []string{model.EmbedName, from.HeadName()} {
		means[table] = sync.OnceValue(func() []float32 {
			return meanRow(base, table, from.Hidden, from.Vocab, func(i int) int { return i })
		})
	}
	return func(param string, first int, dst []float32) {
		if param == headName {
			param = from.HeadName()
		}
		stored := len(dst)
		if means[param] != nil {
			stored = min(max(from.Vocab*from.Hidden-first, 0), stored)
		}
		if stored > 0 {
			base(param, first, dst[:stored])
		}
		for i := stored; i < len(dst); {
			i += copy(dst[i:], means[param]()[(first+i)%from.Hidden:])
		}
	}
}

// meanRow returns the mean of n rows of a table, of which id gives the tokens.
func meanRow(read ReadFunc, table string, width, n int, id func(i int) int) []float32 {
	row, sums := make([]float32, width), make([]float64, width)
	for i := range n {
		read(table, id(i)*width, row)
		for j, v := range row {
			sums[j] += float64(v)
		}
	}
	for j, sum := range sums {
		row[j] = float32(sum / float64(n))
	}
	return row
}
