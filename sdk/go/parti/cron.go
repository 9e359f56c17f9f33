package parti

// This file has cron schedules for the sandbox. In a cluster, the entity host evaluates them.

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
)

const cronSearch = 9 * 366 * 24 * time.Hour // leap days can be eight years apart

// cron knows five fields with lists, ranges, steps and names. Unlike the host, it makes no
// exception for changes of the clock.
type cron struct {
	sets      [5]uint64 // minutes, hours, days, months and weekdays, as bits
	eitherDay bool
	zone      *time.Location
}

var cronFields = [5]struct {
	low, high int
	names     string
}{
	{0, 59, ""}, {0, 23, ""}, {1, 31, ""},
	{1, 12, "JAN FEB MAR APR MAY JUN JUL AUG SEP OCT NOV DEC"}, {0, 7, "SUN MON TUE WED THU FRI SAT"},
}

func parseCron(expression, timezone string, now time.Time) (*cron, error) {
	zone, err := time.LoadLocation(timezone)
	if err != nil {
		return nil, err
	}
	c, parts := &cron{zone: zone}, strings.Fields(strings.ToUpper(expression))
	valid := len(parts) == len(c.sets)
	for index := 0; valid && index < len(parts); index++ {
		for term := range strings.SplitSeq(parts[index], ",") {
			set := cronTerm(term, index)
			c.sets[index], valid = c.sets[index]|set, valid && set != 0
		}
	}
	if valid {
		c.sets[4] |= c.sets[4] >> 7 // Sunday is 0 or 7
		c.eitherDay = parts[2][0] != '*' && parts[4][0] != '*'
	}
	if !valid || c.next(now).IsZero() {
		return nil, fmt.Errorf("the sandbox cannot schedule the cron expression %q", expression)
	}
	return c, nil
}

// cronTerm returns the bits of a term such as 1-5/2, or 0 if it is invalid.
func cronTerm(term string, index int) (set uint64) {
	field := cronFields[index]
	number := func(text string) int {
		if position := slices.Index(strings.Fields(field.names), text); position >= 0 {
			return field.low + position
		}
		if n, err := strconv.Atoi(text); err == nil {
			return n
		}
		return -1
	}
	span, step, stepped := strings.Cut(term, "/")
	first, last, ranged := strings.Cut(span, "-")
	from, to, stride := number(first), number(first), 1
	if stepped {
		to, stride = field.high, number(step)
	}
	if ranged {
		to = number(last)
	} else if first == "*" {
		from, to = field.low, field.high
	}
	for n := from; field.low <= from && n <= to && to <= field.high && stride > 0; n += stride {
		set |= 1 << n
	}
	return set
}

// next returns the first matching minute after a time, or the zero time.
func (c *cron) next(after time.Time) time.Time {
	has := func(index, n int) bool { return c.sets[index]>>n&1 == 1 }
	for at := after.Truncate(time.Minute).Add(time.Minute).In(c.zone); at.Sub(after) < cronSearch; {
		day, weekday := has(2, at.Day()), has(4, int(at.Weekday()))
		date := has(3, int(at.Month())) && (day && weekday || c.eitherDay && (day || weekday))
		switch {
		case !date || !has(1, at.Hour()):
			at = at.Add(time.Duration(60-at.Minute()) * time.Minute)
		case !has(0, at.Minute()):
			at = at.Add(time.Minute)
		default:
			return at
		}
	}
	return time.Time{}
}
