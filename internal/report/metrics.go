package report

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/text"
)

type point struct {
	step  int
	value float64
}

// series holds finite values in step order.
type series []point

func (s series) last() point {
	if len(s) == 0 {
		return point{}
	}
	return s[len(s)-1]
}

// after returns the points of later steps.
func (s series) after(step int) series {
	i, _ := slices.BinarySearchFunc(s, step+1, func(p point, step int) int { return cmp.Compare(p.step, step) })
	return s[i:]
}

// followedBy returns the points that precede those of later, and then those.
func (s series) followedBy(later series) series {
	if len(later) > 0 {
		s = s[:len(s)-len(s.after(later[0].step-1))]
	}
	return slices.Concat(s, later)
}

// merge returns the points of both, in step order.
func (s series) merge(other series) series {
	all := slices.Concat(s, other)
	slices.SortStableFunc(all, func(a, b point) int { return cmp.Compare(a.step, b.step) })
	return all
}

// quartiles interpolates between values. s must not be empty.
func (s series) quartiles() (lower, median, upper float64) {
	sorted := make([]float64, len(s))
	for i, p := range s {
		sorted[i] = p.value
	}
	slices.Sort(sorted)
	at := func(q float64) float64 {
		whole, fraction := math.Modf(q * float64(len(s)-1))
		i := int(whole)
		return sorted[i] + fraction*(sorted[min(i+1, len(s)-1)]-sorted[i])
	}
	return at(0.25), at(0.5), at(0.75)
}

// metrics is the content of progress.csv.
type metrics struct {
	loss, throughput, lr, gradNorm series
	// Losses on all held-out data and on its first train.eval_packs sequences are not
	// comparable. Only the former come with bits per byte.
	fullEval, subsetEval series

	dpo                             bool // the file has the columns of the rewards
	margin, accuracy, chosenLogProb struct{ training, heldOut series }

	grpo map[string]series // all columns of a GRPO run; otherwise nil
}

// The metricColumns after the first requiredColumns are optional. Only a DPO run has the rewards.
var metricColumns = [...]string{
	"step", "loss", "tokens_per_second", "eval_loss", "eval_bits_per_byte",
	"rewards/margins", "eval_rewards/margins", "rewards/accuracies", "eval_rewards/accuracies", "logps/chosen", "eval_logps/chosen",
	"lr", "grad_norm",
}

const requiredColumns = 5

// optionalSeries returns the series of the optional columns, in their order.
func (m *metrics) optionalSeries() []*series {
	return []*series{
		&m.margin.training, &m.margin.heldOut, &m.accuracy.training, &m.accuracy.heldOut,
		&m.chosenLogProb.training, &m.chosenLogProb.heldOut, &m.lr, &m.gradNorm,
	}
}

// parse keeps all valid rows and describes the others in its error. The file has no
// quoted cells; splitting by line confines the damage of a stray quote to one row.
func (m *metrics) parse(csv string, wantSteps int) error {
	first, rows, _ := strings.Cut(csv, "\n")
	header := strings.Split(strings.TrimSpace(first), ",")
	var columns [len(metricColumns)]int
	if slices.Contains(header, "reward") {
		m.grpo = map[string]series{}
	}
	for i, name := range metricColumns {
		required := i < requiredColumns && (m.grpo == nil || !strings.HasPrefix(name, "eval_"))
		if columns[i] = slices.Index(header, name); columns[i] < 0 && required {
			return fmt.Errorf("line 1 is not a comma-separated header with the column %q", name)
		}
	}
	m.dpo = columns[requiredColumns] >= 0
	number, skipped, firstSkipped := 1, 0, 0
	for line := range strings.Lines(rows) {
		number++
		if strings.TrimSpace(line) == "" {
			continue
		}
		cells := strings.Split(strings.TrimSpace(line), ",")
		if !strings.HasSuffix(line, "\n") || len(cells) != len(header) || !m.addRow(cells, columns) {
			skipped, firstSkipped = skipped+1, cmp.Or(firstSkipped, number)
		} else if m.grpo != nil {
			m.addGRPORow(header, cells)
		}
	}
	if m.grpo["clip_ratio/region_mean"] != nil {
		m.throughput = m.throughputByRollout()
	}
	var damage []string
	if skipped > 0 {
		damage = append(damage, fmt.Sprintf("skipped %s, starting at line %d", text.Count(skipped, "malformed or incomplete row"), firstSkipped))
	}
	if last := m.loss.last().step; last < wantSteps {
		damage = append(damage, fmt.Sprintf("it ends at step %d of %d", last, wantSteps))
	} else if last > 0 && last-m.loss[0].step+1 > len(m.loss)+skipped {
		damage = append(damage, fmt.Sprintf("it has only %d of steps %d to %d", len(m.loss), m.loss[0].step, last))
	}
	if damage != nil {
		return errors.New(strings.Join(damage, "; "))
	}
	return nil
}

func (m *metrics) addRow(cells []string, columns [len(metricColumns)]int) bool {
	var values [len(metricColumns)]float64
	for i, column := range columns {
		var err error
		if column < 0 {
			values[i] = math.NaN()
		} else if values[i], err = strconv.ParseFloat(cmp.Or(cells[column], "NaN"), 64); err != nil {
			return false
		}
	}
	step := values[0]
	loss := values[1]
	throughput := values[2]
	evalLoss := values[3]
	bitsPerByte := values[4]
	if !(step >= float64(m.loss.last().step) && step < math.MaxInt32) {
		return false
	}
	add := func(s *series, value float64) {
		if math.Abs(value) <= math.MaxFloat32 { // false for NaN
			*s = append(*s, point{int(step), value})
		}
	}
	add(&m.loss, loss)
	add(&m.throughput, throughput)
	for i, s := range m.optionalSeries() {
		add(s, values[requiredColumns+i])
	}
	if math.IsNaN(bitsPerByte) {
		add(&m.subsetEval, evalLoss)
	} else {
		add(&m.fullEval, evalLoss)
	}
	return true
}
