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

// classSplit counts the rows of each short answer, to find the classes that data.holdout takes out of training.
type classSplit struct {
	classes map[string]*classRows
	rows    int
}

type classRows struct{ all, heldOut int }

func (s *classSplit) add(d *document, held bool) {
	if d.Kind == rowdecode.PlainText || d.Rejected != nil || d.file.validation || len(s.classes) > maxClasses {
		return
	}
	answer := d.Answer()
	if answer == "" || len(answer) > maxClassBytes {
		return
	}
	if s.classes == nil {
		s.classes = map[string]*classRows{}
	}
	class := s.classes[answer]
	if class == nil {
		class = &classRows{}
		s.classes[strings.Clone(answer)] = class
	}
	s.rows++
	class.all++
	if held {
		class.heldOut++
	}
}

// report names the classes of which at least nine tenths are held out.
func (s classSplit) report(log func(string, ...any)) {
	const maxNamed = 5
	if n := len(s.classes); n < 2 || n > maxClasses || s.rows < minRowsPerClass*n {
		return
	}
	var lost []string
	for _, name := range slices.Sorted(maps.Keys(s.classes)) {
		class := s.classes[name]
		// A rare number is the result of a calculation rather than a class.
		_, notNumber := strconv.ParseFloat(name, 64)
		isResult := notNumber == nil && class.all < minRowsPerClass && len(s.classes) > 10
		if 10*class.heldOut >= 9*class.all && !isResult {
			lost = append(lost, fmt.Sprintf("%q (%d of %s)", name, class.heldOut, text.Count(class.all, "row")))
		}
	}
	if len(lost) > maxNamed {
		lost = append(lost[:maxNamed], fmt.Sprintf("and %d more", len(lost)-maxNamed))
	}
	if lost != nil {
		log("warning: "+text.HeldOutClasses+": %s; copies of a row stay together:\n  - add different rows\n  - or set data.holdout to 0",
			strings.Join(lost, ", "))
	}
}
