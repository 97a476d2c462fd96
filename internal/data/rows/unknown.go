package rows

import "fmt"

// UnknownColumns is the error of a caller that cannot interpret a row with these columns.
type UnknownColumns []string

func (c UnknownColumns) Error() string { return fmt.Sprintf("found the columns %.40q", []string(c)) }
