package report

import (
	"slices"
	"strings"
)

const (
	lossesDiffer  = "Losses are not comparable: the data, its split, its tokenization or its packing differs."
	rewardsDiffer = "Rewards are not comparable: the prompts, the reward functions, their weights or the length limit differ."
	tasksDiffer   = "Task scores are not comparable: the examples or their tokenization differ."
)

// printWarnings names the results of a listing that would mislead.
func (l Listing) printWarnings(p *printer) {
	for _, warning := range l.warnings() {
		p.out.WriteByte('\n')
		p.item("Warning", warning)
	}
}

func (l Listing) warnings() []string {
	warnings := []string{
		l.incomparable(lossesDiffer, func(e Entry) string { return e.DataFingerprint }),
		l.incomparable(rewardsDiffer, func(e Entry) string { return e.RewardFingerprint }),
		l.incomparable(tasksDiffer, func(e Entry) string { return e.TaskFingerprint }),
	}
	for _, e := range l {
		if e.Warning != "" {
			warnings = append(warnings, e.Name+": "+e.Warning)
		}
	}
	return slices.DeleteFunc(warnings, func(w string) bool { return w == "" })
}

// incomparable returns the warning with the groups of runs that share a fingerprint, or "" if all known ones are equal.
func (l Listing) incomparable(warning string, fingerprint func(Entry) string) string {
	var seen, groups []string
	for _, e := range l {
		if i := slices.Index(seen, fingerprint(e)); i >= 0 {
			groups[i] += ", " + e.Name
		} else if fingerprint(e) != "" {
			seen, groups = append(seen, fingerprint(e)), append(groups, e.Name)
		}
	}
	if len(groups) < 2 {
		return ""
	}
	return warning + " Compare only within these groups: (" + strings.Join(groups, "), (") + ")."
}
