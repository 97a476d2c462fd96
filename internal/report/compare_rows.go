package report

import (
	"cmp"
	"math"
	"slices"

	"github.com/gofsdp/gofsdp/internal/base/stats"
	"github.com/gofsdp/gofsdp/internal/eval/score"
	"github.com/gofsdp/gofsdp/internal/record"
)

const (
	// minPairedRows is the number of rows that runs must share for a paired comparison.
	minPairedRows = 5
	// maxChangedRows bounds the rows that got better, and those that got worse, of which a Comparison has the replies.
	maxChangedRows = 150
)

// Paired compares a run's rows with the same rows of the best run.
type Paired struct {
	Difference float64    `json:"difference"` // the mean of the rows' own scores, minus that of the best run
	Interval   [2]float64 `json:"interval"`   // 95%
	Better     int        `json:"better"`     // rows
	Worse      int        `json:"worse"`
}

// RowChanges has the rows whose score differs between two runs: from the first to the second or, of more runs, from the second best to the best.
type RowChanges struct {
	From   string `json:"from"`
	To     string `json:"to"`
	Better int    `json:"better"`
	Worse  int    `json:"worse"`
	// The rows with the largest changes come first.
	BetterRows []ChangedRow `json:"better_rows"`
	WorseRows  []ChangedRow `json:"worse_rows"`
}

// ChangedRow is a row's replies in two runs.
type ChangedRow struct {
	From *record.ScoredReply `json:"from"`
	To   *record.ScoredReply `json:"to"`
}

// pairedRows are a run's replies to the rows that all compared runs have scored, in one order.
type pairedRows []*record.ScoredReply

func (rows pairedRows) total() (sum float64) {
	for _, row := range rows {
		sum += row.Score
	}
	return sum
}

type rowKey func(TaskRow) [2]string

// pairRows returns each task's replies to the rows that all have. A row that a task repeats counts once.
// sameFile says that all tasks are from one file, whose rows they may have formatted differently.
func pairRows(tasks [][]TaskRow, sameFile bool) []pairedRows {
	key := func(r TaskRow) [2]string { return [2]string{cmp.Or(r.Question, r.Prompt), r.Expected} }
	if isAmbiguous(tasks[0], key) { // as if only their images differ
		key = func(r TaskRow) [2]string { return [2]string{r.Where + cmp.Or(r.Question, r.Prompt), r.Expected} }
	}
	shared := pairByKey(tasks, key)
	if len(shared[0]) < minPairedRows && (sameFile || placesAgree(tasks)) { // as if the instruction or the format of the answers differs
		return pairByKey(tasks, func(r TaskRow) [2]string { return [2]string{r.Where} })
	}
	return shared
}

// placesAgree reports whether a file and line has the same expected answer in all tasks.
func placesAgree(tasks [][]TaskRow) bool {
	expected := map[string]string{}
	for _, rows := range tasks {
		for _, row := range rows {
			if other, ok := expected[row.Where]; ok && other != row.Expected {
				return false
			}
			expected[row.Where] = row.Expected
		}
	}
	return true
}

func pairByKey(tasks [][]TaskRow, key rowKey) []pairedRows {
	byRow := map[[2]string][]*record.ScoredReply{}
	for i, rows := range tasks {
		for n, row := range rows {
			if k := key(row); len(byRow[k]) == i {
				byRow[k] = append(byRow[k], &rows[n].ScoredReply)
			}
		}
	}
	shared := make([]pairedRows, len(tasks))
	for _, row := range tasks[0] {
		if replies := byRow[key(row)]; len(replies) == len(tasks) {
			for i, reply := range replies {
				shared[i] = append(shared[i], reply)
			}
		}
		delete(byRow, key(row))
	}
	return shared
}

// isAmbiguous reports whether rows with one key have different replies, so that the key misses a part of their input.
func isAmbiguous(rows []TaskRow, key rowKey) bool {
	seen := map[[2]string]*TaskRow{}
	for i, row := range rows {
		if other := seen[key(row)]; other != nil && (other.Reply != row.Reply || other.Prompt != row.Prompt) {
			return true
		}
		seen[key(row)] = &rows[i]
	}
	return false
}

func pair(metric string, best, own pairedRows) *Paired {
	p, differences := &Paired{}, make([]float64, len(own))
	wasRight, isRight := make([]bool, len(own)), make([]bool, len(own))
	for i := range own {
		differences[i], wasRight[i], isRight[i] = own[i].Score-best[i].Score, best[i].Score == 1, own[i].Score == 1
		if differences[i] > 0 {
			p.Better++
		} else if differences[i] < 0 {
			p.Worse++
		}
	}
	p.Difference, p.Interval = stats.MeanInterval(differences)
	if metric == score.Accuracy { // it keeps a width when few rows differ
		p.Interval = score.PairedChange(wasRight, isRight).Interval
	}
	return p
}

func newRowChanges(fromName, toName string, from, to pairedRows) *RowChanges {
	better, worse := []ChangedRow{}, []ChangedRow{}
	for i := range from {
		if row := (ChangedRow{from[i], to[i]}); row.To.Score > row.From.Score {
			better = append(better, row)
		} else if row.To.Score < row.From.Score {
			worse = append(worse, row)
		}
	}
	largest := func(rows []ChangedRow) []ChangedRow {
		slices.SortStableFunc(rows, func(a, b ChangedRow) int {
			return cmp.Compare(math.Abs(b.To.Score-b.From.Score), math.Abs(a.To.Score-a.From.Score))
		})
		return rows[:min(len(rows), maxChangedRows)]
	}
	return &RowChanges{fromName, toName, len(better), len(worse), largest(better), largest(worse)}
}
