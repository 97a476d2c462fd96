package rows

import (
	"cmp"
	"slices"
	"strings"
)

// joinHeader replaces a header of two rows, and any title above it, by one row.
func (s *sheet) joinHeader(merged []cellRange) {
	at := s.headerRow(nil) // either of the two, or the first row below them if both are sparse
	for i := max(at-2, 0); i <= at && i+2 < len(s.rows); i++ {
		groups, ok := headerGroups(s.rows[i], s.rows[i+1], slices.Concat(merged, impliedGroups(s.rows[i], s.rows[i+1], s.rows[i+2])))
		if ok {
			s.rows[i+1].cells = joinNames(groups, s.rows[i+1])
			s.rows = s.rows[i+1:]
			s.headerFirst = true
			s.correct("a workbook's header of two rows is one header")
			return
		}
	}
}

// impliedGroups returns the names of upper that span the blank cells after them, as if those were merged. That needs
// a first column whose name has a blank below it, and then a value.
func impliedGroups(upper, lower, firstRow sheetRow) (groups []cellRange) {
	first := slices.IndexFunc(upper.cells, func(name string) bool { return name != "" })
	if lower.cell(first) != "" || firstRow.cell(first) == "" {
		return nil
	}
	for left, name := range upper.cells {
		if name == "" || lower.cell(left) == "" {
			continue
		}
		right := left
		for upper.cell(right+1) == "" && lower.cell(right+1) != "" {
			right++
		}
		if right > left {
			groups = append(groups, cellRange{left, right, upper.number, upper.number})
		}
	}
	return groups
}

// headerGroups returns the name above each cell of lower. ok is set if merged cells show that both rows are the
// header: an upper name spans several lower ones, and nothing in the lower row looks like data.
func headerGroups(upper, lower sheetRow, merged []cellRange) (groups []string, ok bool) {
	if lower.number != upper.number+1 || filled(upper.cells) < 2 {
		return nil, false
	}
	groups = make([]string, max(len(upper.cells), len(lower.cells)))
	copy(groups, upper.cells)
	grouped := make([]bool, len(groups))
	spansBoth := false
	for _, m := range merged {
		if m.top != upper.number || upper.cell(m.left) == "" {
			continue
		}
		spansBoth = spansBoth || m.bottom == lower.number
		isGroup := m.bottom == m.top && lower.cell(m.left+1) != ""
		for column := m.left; isGroup && column <= min(m.right, len(groups)-1) && !grouped[column]; column++ {
			groups[column] = upper.cell(m.left)
			grouped[column] = true
		}
	}
	for column, name := range lower.cells {
		switch {
		case name == "", name == groups[column], spansBoth && grouped[column]:
		case isValue(name), !spansBoth && !grouped[column] && groups[column] != "":
			return nil, false
		}
	}
	return groups, slices.Contains(grouped, true)
}

// joinNames names each column by its lower cell. It adds the upper one if that is blank or not unique.
func joinNames(groups []string, lower sheetRow) []string {
	counts := map[string]int{}
	names := make([]string, len(groups))
	for column, group := range groups {
		names[column] = strings.TrimSpace(cmp.Or(lower.cell(column), group))
		counts[names[column]]++
	}
	for column, name := range names {
		if group := strings.TrimSpace(groups[column]); counts[name] > 1 && group != name {
			names[column] = group + " " + name
		}
	}
	return names
}
