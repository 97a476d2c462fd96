package text

import "strings"

// OmittedRows returns the sentence with which reports and model cards count the rows that a run did not
// use in full, or "" if there are none.
func OmittedRows(cut, dropped, skipped int) string {
	var parts []string
	if cut > 0 {
		parts = append(parts, Count(cut, "row")+" cut at the sequence length")
	}
	if dropped > 0 {
		parts = append(parts, Count(dropped, "row")+" dropped as too long or without a target")
	}
	if skipped > 0 {
		parts = append(parts, Count(skipped, "bad row")+" skipped")
	}
	if parts == nil {
		return ""
	}
	return "Not all of the data was used: " + strings.Join(parts, ", ") + "."
}
