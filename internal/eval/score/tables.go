package score

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"text/tabwriter"

	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/record"
)

// Table presents scores on the console and in reports. Only its Rows hold users' text, unescaped.
type Table struct {
	Title  string
	Header []string
	Rows   [][]string
	Names  int // the leading columns that are not numbers
}

// Print writes the table for a terminal, one line per call of log.
func (t Table) Print(log func(string, ...any)) {
	var out strings.Builder
	w := tabwriter.NewWriter(&out, 0, 0, 2, ' ', 0)
	for _, row := range slices.Concat([][]string{t.Header}, t.Rows) {
		for _, cell := range row {
			if strings.ContainsFunc(cell, func(r rune) bool { return !strconv.IsGraphic(r) }) {
				cell = strconv.QuoteToGraphic(cell)
			}
			fmt.Fprintf(w, "%s\t", cell)
		}
		fmt.Fprintln(w)
	}
	w.Flush() // a Builder does not fail
	log("%s:", t.Title)
	for line := range strings.Lines(out.String()) {
		log("  %s", strings.TrimRight(line, " \n"))
	}
}

// TaskTables returns the details of a task's score. t may be nil.
func TaskTables(t *record.Task) (tables []Table) {
	if t == nil {
		return nil
	}
	var before record.TaskDetails
	after := t.Score.TaskDetails
	if t.Before != nil {
		before = t.Before.TaskDetails
	}
	if s := after.Labels; s != nil {
		tables = append(tables, beforeAndAfter("Classification into "+text.Count(s.Labels, "label"), "metric", before.Labels, s, labelRows))
		confusions := Table{Title: "Most frequent confusions", Header: []string{"expected", "got", "count"}, Names: 2}
		for _, c := range s.Confusions {
			confusions.Rows = append(confusions.Rows, []string{c.Expected, cmp.Or(c.Got, "(empty)"), strconv.Itoa(c.Count)})
		}
		if confusions.Rows != nil {
			tables = append(tables, confusions)
		}
	}
	if s := after.JSON; s != nil {
		title := "JSON in " + text.Count(s.Examples, "example")
		if s.OmittedFields > 0 {
			title += ", without " + text.Count(s.OmittedFields, "rarer field")
		}
		tables = append(tables, beforeAndAfter(title, "metric", before.JSON, s, jsonRows))
	}
	if s := after.Lists; s != nil {
		title := fmt.Sprintf("%s, %d expected in %s; F1 of the best constant reply is %s", listTitles[s.Unit], s.Expected, text.Count(s.Examples, "example"), Format(ItemF1, s.Baseline))
		tables = append(tables, beforeAndAfter(title, "metric", before.Lists, s, listRows))
	}
	if s := after.Boxes; s != nil {
		title := fmt.Sprintf("Boxes at an IoU of 0.5, %d expected in %s; F1 of the best constant reply is %s", s.Expected, text.Count(s.Examples, "example"), Format(BoxF1, s.Baseline))
		tables = append(tables, beforeAndAfter(title, "metric", before.Boxes, s, boxRows))
	}
	if s := after.Points; s != nil {
		place := "inside the expected box"
		if s.Radius > 0 {
			place = fmt.Sprintf("within %.3g of the expected ones", s.Radius)
		}
		title := fmt.Sprintf("Points %s, in %s; the best constant point gets %s", place,
			text.Count(s.Examples, "example"), Format(PointAccuracy, s.Baseline))
		tables = append(tables, beforeAndAfter(title, "metric", before.Points, s, pointRows))
	}
	if s := after.Spans; s != nil {
		title := fmt.Sprintf("Time spans in %s; IoU of the best constant reply is %s", text.Count(s.Examples, "example"), Format(SpanIoU, s.Baseline))
		tables = append(tables, beforeAndAfter(title, "metric", before.Spans, s, spanRows))
	}
	if s := after.Calls; s != nil {
		if s.Expected+s.Extra > 0 {
			tables = append(tables, beforeAndAfter(fmt.Sprintf("Tool calls, %d expected", s.Expected), "calls", before.Calls, s, callRows))
		}
		if s.NoCallExpected > 0 {
			tables = append(tables, beforeAndAfter("No call is expected in "+text.Count(s.NoCallExpected, "example"),
				"replies", before.Calls, s, noCallRows))
		}
	}
	if s := after.Text; s != nil {
		title := fmt.Sprintf("Free text in %s; chrF of the best constant reply is %s", text.Count(s.Examples, "example"), Format(ChrF, s.Baseline))
		if copied := t.Copy[ChrF]; copied > s.Baseline {
			title += ", and of a copy of the input " + Format(ChrF, copied)
		}
		tables = append(tables, beforeAndAfter(title, "metric", before.Text, s, textRows))
	}
	if s := after.Edits; s != nil {
		title := fmt.Sprintf("Edits of the input in %s; F1 of a copy is 0, and of the best constant reply %s",
			text.Count(s.Examples, "example"), Format(EditF1, s.Baseline))
		tables = append(tables, beforeAndAfter(title, "metric", before.Edits, s, editRows))
	}
	if s := after.Numbers; s != nil {
		title := fmt.Sprintf("Numbers in %s; the best constant reply has a mean absolute error of %.4g",
			text.Count(s.Examples, "example"), s.BaselineMAE)
		tables = append(tables, beforeAndAfter(title, "metric", before.Numbers, s, numberRows))
	}
	if intervals := intervalTable(t.Score); intervals != nil {
		tables = append(tables, *intervals)
	}
	if s := after.Confidence; s != nil {
		tables = append(tables, confidenceTable(s))
	}
	return tables
}

// beforeAndAfter joins the names and values that rows gives for two scores. before may be nil.
func beforeAndAfter[S any](title, subject string, before, after *S, rows func(*S) [][]string) Table {
	t := Table{Title: title, Header: []string{subject, "value"}, Rows: rows(after), Names: 1}
	if before != nil && len(rows(before)) == len(t.Rows) {
		t.Header = []string{subject, "before", "after"}
		for i, row := range rows(before) {
			t.Rows[i] = slices.Insert(t.Rows[i], 1, row[1])
		}
	}
	return t
}

func labelRows(s *record.LabelScore) [][]string {
	return [][]string{{"macro F1", fmt.Sprintf("%.3f", s.MacroF1)}, {"replies that are not a label", strconv.Itoa(s.Unknown)}}
}

func jsonRows(s *record.JSONScore) [][]string {
	rows := [][]string{{"valid JSON", fmt.Sprintf("%.1f%%", 100*s.ValidRate)}}
	for _, f := range s.Fields {
		name := "field " + shorten(f.Name)
		if f.Examples < s.Examples {
			name += " (" + text.Count(f.Examples, "example") + ")"
		}
		rows = append(rows, []string{name, fmt.Sprintf("%.1f%%", 100*f.Accuracy)})
	}
	return rows
}

var listTitles = map[string]string{
	"": "List items", SpanUnit: "Spans of token tags", PositionUnit: "List items by position", OrderUnit: "List items in the expected order",
}

func listRows(s *record.ListScore) [][]string {
	rows := [][]string{{"precision", Format(ItemF1, s.Precision)}, {"recall", Format(ItemF1, s.Recall)}, {"F1", Format(ItemF1, s.F1)}}
	if s.Unit == OrderUnit {
		rows = append(rows, []string{"F1 in any order", Format(ItemF1, s.AnyOrderF1)})
	}
	return rows
}

func boxRows(s *record.BoxScore) [][]string {
	return append(listRows(&s.ListScore), []string{"mean IoU", Format(BoxF1, s.MeanIoU)})
}

func pointRows(s *record.PointScore) [][]string {
	return [][]string{{"replies with one point", Format(PointAccuracy, ratio(s.Predicted, s.Examples))}, {PointAccuracy, Format(PointAccuracy, s.Accuracy)}}
}

func spanRows(s *record.SpanScore) [][]string {
	return [][]string{
		{SpanIoU, Format(SpanIoU, s.MeanIoU)},
		{"recall at 0.3", Format("recall", s.Recall30)},
		{"recall at 0.5", Format("recall", s.Recall50)},
		{"recall at 0.7", Format("recall", s.Recall70)},
	}
}

func textRows(s *record.TextScore) [][]string { return [][]string{{ChrF, Format(ChrF, s.ChrF)}} }

func editRows(s *record.EditScore) [][]string {
	return [][]string{{EditF1, Format(EditF1, s.F1)}, {"replies that equal the input", strconv.Itoa(s.Unchanged)}}
}

func numberRows(s *record.NumberScore) [][]string {
	return [][]string{
		{"mean absolute error", fmt.Sprintf("%.4g", s.MAE)},
		{"root mean squared error", fmt.Sprintf("%.4g", s.RMSE)},
		{"Pearson correlation", fmt.Sprintf("%.3f", s.Pearson)},
		{"Spearman correlation", fmt.Sprintf("%.3f", s.Spearman)},
		{RSquared, Format(RSquared, s.RSquared)},
		{"replies that are not a number", strconv.Itoa(s.Examples - s.Valid)},
	}
}

func callRows(s *record.CallScore) [][]string {
	return [][]string{
		{"correct", strconv.Itoa(s.Correct)},
		{"wrong arguments", strconv.Itoa(s.WrongArguments)},
		{"wrong name", strconv.Itoa(s.WrongName)},
		{"malformed", strconv.Itoa(s.Malformed)},
		{"missing", strconv.Itoa(s.Missing)},
		{"extra", strconv.Itoa(s.Extra)},
	}
}

func noCallRows(s *record.CallScore) [][]string {
	return [][]string{{"text", strconv.Itoa(s.NoCallCorrect)}, {"a call, or empty", strconv.Itoa(s.NoCallExpected - s.NoCallCorrect)}}
}

// SourceTables returns the table of held-out losses by source, or nothing if no source has one.
// With pairs, they are those of the chosen answers.
func SourceTables(sources []record.DataSource, pairs bool) []Table {
	if !slices.ContainsFunc(sources, func(s record.DataSource) bool { return s.HeldOutLoss != nil }) {
		return nil
	}
	t := Table{Title: "Held-out loss by source, in nats per token", Header: []string{"source", "before", "after", "change"}, Names: 1}
	if pairs {
		t.Title += " of the chosen answers"
	}
	format := func(layout string, x float64) string {
		if math.IsNaN(x) {
			return "-"
		}
		return fmt.Sprintf(layout, x)
	}
	for i, s := range sources {
		size, unknown := text.Count(int(s.HeldOutTokens), "token"), math.NaN()
		if s.HeldOutTokens == 0 {
			size = "nothing held out"
		}
		before, after := *cmp.Or(s.HeldOutLossBefore, &unknown), *cmp.Or(s.HeldOutLoss, &unknown)
		t.Rows = append(t.Rows, []string{
			fmt.Sprintf("%d: %s (%s)", i, shorten(s.Name), size), format("%.4f", before), format("%.4f", after), format("%+.4f", after-before),
		})
	}
	return []Table{t}
}
