// Package report renders the results of package scenario as Markdown tables and
// SVG charts, and tests two sets of results for significant differences.
//
// It measures nothing and shows verdicts as recorded. Its output is deterministic.
//
// [ReadSet] loads results, [Set.Write] renders them, and [Compare] compares two sets.
package report
