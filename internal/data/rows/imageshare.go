package rows

import (
	"io"
	"slices"
	"strings"
)

// ImageShare returns the share of a Parquet file's bytes that are not text to tokenize: binary columns, and all of
// imageColumn, a dotted path that may be empty. It reads only the footer; ok is false if it cannot.
func ImageShare(r io.ReaderAt, size int64, imageColumn string) (share float64, ok bool) {
	err := guardFormat("Parquet", func() error {
		footer, err := (&parquetReader{r: r, size: size, budget: newBudget(size)}).readFooter()
		if err != nil {
			return err
		}
		root, err := parseParquetSchema(footer.Schema)
		if err != nil {
			return err
		}
		isBinary := root.binaryLeaves()
		for _, group := range footer.RowGroups {
			for i, chunk := range group.Columns {
				if i < len(isBinary) && (isBinary[i] || isBelowColumn(chunk.MetaData.PathInSchema, imageColumn)) {
					share += float64(chunk.MetaData.TotalCompressedSize) / float64(size)
				}
			}
		}
		return nil
	})
	if err != nil {
		return 0, false
	}
	return min(max(share, 0), 1), true
}

// isBelowColumn reports whether a leaf belongs to the column with this dotted path. The leaf's own path also
// has the groups that Parquet puts around a list's items, and lacks the column's indices and wildcards.
func isBelowColumn(leaf []string, column string) bool {
	if len(leaf) == 0 || column == "" {
		return false
	}
	if leaf[0] == column { // a name may have dots
		return true
	}
	steps := strings.Split(column, ".")
	if leaf[0] != steps[0] {
		return false
	}
	for _, step := range steps {
		if strings.Trim(step, "*-0123456789") == "" {
			continue
		}
		i := slices.Index(leaf, step)
		if i < 0 {
			return false
		}
		leaf = leaf[i+1:]
	}
	return true
}
