package data

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/data/rowdecode"
)

// Answers count as classes if they are short and few, and each recurs on average.
const (
	maxClassBytes   = 80
	maxClasses      = 1000
	minRowsPerClass = 5
)

// classAudit counts the rows of each short answer, to find the classes that data.holdout takes out of training.
type classAudit struct {
	classes map[string]*classRows
	rows    int
}

type classRows struct{ all, heldOut int }

func (a *classAudit) add(d placed) {
	if d.excluded || d.Kind == rowdecode.PlainText || d.Rejected != nil || d.file.validation || len(a.classes) > maxClasses {
		return
	}
	answer := d.Answer()
	if answer == "" || len(answer) > maxClassBytes {
		return
	}
	class := a.classes[answer]
	if class == nil {
		class = &classRows{}
		a.classes[strings.Clone(answer)] = class
	}
	a.rows++
	class.all++
	if d.held {
		class.heldOut++
	}
}

// finish names the classes of which at least nine tenths are held out.
func (a *classAudit) finish(r *scanResult) {
	if n := len(a.classes); n < 2 || n > maxClasses || a.rows < minRowsPerClass*n {
		return
	}
	for _, name := range slices.Sorted(maps.Keys(a.classes)) {
		class := a.classes[name]
		// A rare number is the result of a calculation rather than a class.
		_, notNumber := strconv.ParseFloat(name, 64)
		isResult := notNumber == nil && class.all < minRowsPerClass && len(a.classes) > 10
		if 10*class.heldOut >= 9*class.all && !isResult {
			r.lostClasses = append(r.lostClasses, fmt.Sprintf("%q (%d of %s)", name, class.heldOut, text.Count(class.all, "row")))
		}
	}
}

func reportLostClasses(lost []string, log func(string, ...any)) {
	const maxNamed = 5
	if len(lost) > maxNamed {
		lost = append(lost[:maxNamed], fmt.Sprintf("and %d more", len(lost)-maxNamed))
	}
	if lost != nil {
		log("warning: "+text.HeldOutClasses+": %s; copies of a row stay together:\n  - add different rows\n  - or set data.holdout to 0",
			strings.Join(lost, ", "))
	}
}
