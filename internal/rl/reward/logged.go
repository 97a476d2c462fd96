package reward

// Logged holds what Python functions passed to log_metric, by name. A name has only letters, digits and underscores.
type Logged map[string]LoggedValues

// LoggedValues is the sum and the number of a metric's values, all of which are finite.
type LoggedValues struct{ Sum, Count float64 }

// Add adds the values of other to l.
func (l Logged) Add(other Logged) {
	for name, v := range other {
		l[name] = LoggedValues{l[name].Sum + v.Sum, l[name].Count + v.Count}
	}
}

// Logged returns what the functions logged in the last call of Score.
func (s *Set) Logged() Logged { return s.logged }
