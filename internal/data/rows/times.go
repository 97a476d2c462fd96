package rows

import (
	"fmt"
	"time"
	_ "time/tzdata" // container images often have no zone database
)

const secondsPerDay = 24 * 60 * 60

// The first and the last second that Python's datetime can hold.
var (
	minSeconds = time.Date(1, 1, 1, 0, 0, 0, 0, time.UTC).Unix()
	maxSeconds = time.Date(9999, 12, 31, 23, 59, 59, 0, time.UTC).Unix()
)

// divide rounds down, so the remainder is never negative.
func divide(n, by int64) (quotient, remainder int64) {
	quotient = n / by
	remainder = n % by
	if remainder < 0 {
		return quotient - 1, remainder + by
	}
	return quotient, remainder
}

func splitSeconds(raw []byte, unit time.Duration) (seconds, nanos int64) {
	seconds, rest := divide(signed(raw), int64(time.Second/unit))
	return seconds, rest * int64(unit)
}

// appendFraction writes microseconds if there are any. Nanoseconds, which
// Python's datetime lacks, are written as pandas does.
func appendFraction(b []byte, nanos int64) []byte {
	switch {
	case nanos == 0:
		return b
	case nanos%1000 == 0:
		return fmt.Appendf(b, ".%06d", nanos/1000)
	}
	return fmt.Appendf(b, ".%09d", nanos)
}

func dateScalar(perDay int64) scalar {
	return scalar{&Type{Kind: Printed, Name: "date"}, func(e *encoder, raw []byte) error {
		days, _ := divide(signed(raw), perDay)
		if days < minSeconds/secondsPerDay || days > maxSeconds/secondsPerDay {
			return e.reject("a date outside the years 1 to 9999")
		}
		e.b = time.Unix(days*secondsPerDay, 0).UTC().AppendFormat(e.b, `"2006-01-02"`)
		return nil
	}}
}

func timeScalar(unit time.Duration) scalar {
	return scalar{&Type{Kind: Printed, Name: "time"}, func(e *encoder, raw []byte) error {
		seconds, nanos := splitSeconds(raw, unit)
		if seconds < 0 || seconds >= secondsPerDay {
			return e.reject("a time of day outside 00:00 to 24:00")
		}
		e.b = time.Unix(seconds, 0).UTC().AppendFormat(e.b, `"15:04:05`)
		e.b = append(appendFraction(e.b, nanos-nanos%1000), '"') // pyarrow drops the nanoseconds
		return nil
	}}
}

func durationScalar(unit time.Duration) scalar {
	return scalar{&Type{Kind: Printed, Name: "duration"}, func(e *encoder, raw []byte) error {
		seconds, nanos := splitSeconds(raw, unit)
		days, seconds := divide(seconds, secondsPerDay)
		e.b = append(e.b, '"')
		if days == 1 || days == -1 {
			e.b = fmt.Appendf(e.b, "%d day, ", days)
		} else if days != 0 {
			e.b = fmt.Appendf(e.b, "%d days, ", days)
		}
		e.b = fmt.Appendf(e.b, "%d:%02d:%02d", seconds/3600, seconds/60%60, seconds%60)
		e.b = append(appendFraction(e.b, nanos), '"')
		return nil
	}}
}

var timestampType = &Type{Kind: Printed, Name: "timestamp"}

// timestampScalar takes an IANA zone, an offset such as "+05:30", or "" for local time.
func timestampScalar(unit time.Duration, zone string) scalar {
	location, ok := loadZone(zone)
	if !ok {
		return unsupportedScalar("timestamp in the zone " + zone)
	}
	return scalar{timestampType, func(e *encoder, raw []byte) error {
		seconds, nanos := splitSeconds(raw, unit)
		return encodeTimestamp(e, seconds, nanos, location)
	}}
}

func loadZone(zone string) (*time.Location, bool) {
	if zone == "" {
		return nil, true
	}
	for _, layout := range []string{"-07:00", "-0700"} {
		if t, err := time.Parse(layout, zone); err == nil {
			_, offset := t.Zone()
			return time.FixedZone(zone, offset), true
		}
	}
	location, err := time.LoadLocation(zone)
	return location, err == nil && location != time.Local
}

// int96Scalar reads the timestamps of Spark and Impala: nanoseconds of the day,
// then the Julian day.
var int96Scalar = scalar{timestampType, func(e *encoder, raw []byte) error {
	const julianUnixEpoch = 2440588
	seconds, nanos := splitSeconds(raw[:8], time.Nanosecond)
	return encodeTimestamp(e, (signed(raw[8:])-julianUnixEpoch)*secondsPerDay+seconds, nanos, nil)
}}

func encodeTimestamp(e *encoder, seconds, nanos int64, location *time.Location) error {
	if seconds < minSeconds || seconds > maxSeconds {
		return e.reject("a timestamp outside the years 1 to 9999")
	}
	t := time.Unix(seconds, 0).UTC()
	if location != nil {
		t = t.In(location)
	}
	e.b = appendFraction(t.AppendFormat(e.b, `"2006-01-02 15:04:05`), nanos)
	if _, offset := t.Zone(); offset%60 != 0 {
		e.b = t.AppendFormat(e.b, "-07:00:00")
	} else if location != nil {
		e.b = t.AppendFormat(e.b, "-07:00")
	}
	e.b = append(e.b, '"')
	return nil
}
