package rows

import "github.com/tidwall/gjson"

// featuresKey holds the datasets library's description of the columns in a table's metadata.
const featuresKey = "huggingface"

// ClassNames returns the names that the numbers in a ClassLabel column of the datasets library stand for.
// It returns nil for any other column or format, and if the file cannot be read.
func (s Source) ClassNames(column string) (names []string) {
	f, err := s.Open()
	if err != nil {
		return nil
	}
	defer f.Close()
	feature := gjson.Get(f.features(), "info.features").Map()[column]
	for _, item := range []string{"feature", "0"} { // the two forms of a list of classes
		if feature.Get(item).Exists() {
			feature = feature.Get(item)
		}
	}
	if feature.Get("_type").Str == "ClassLabel" {
		for _, name := range feature.Get("names").Array() {
			names = append(names, name.String())
		}
	}
	return names
}

// features returns the value of featuresKey, or "".
func (f *File) features() (value string) {
	format, _ := f.Format("")
	_ = guardFormat(format, func() error { // reading the rows reports any error
		switch format {
		case Parquet:
			footer, err := (&parquetReader{r: f.file, size: f.size, budget: newBudget(f.size)}).readFooter()
			if err != nil {
				return err
			}
			for _, pair := range footer.KeyValueMetadata {
				if pair.Key == featuresKey {
					value = pair.Value
				}
			}
		case Arrow:
			messages, err := openArrow(f.file, f.size, newBudget(f.size))
			if err != nil {
				return err
			}
			for pair := range messages.schema.tables(schemaMetadata) {
				if string(pair.vector(metadataKey, 1)) == featuresKey {
					value = string(pair.vector(metadataValue, 1))
				}
			}
		}
		return nil
	})
	return value
}
