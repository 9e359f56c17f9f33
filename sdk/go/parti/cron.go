package parti

// This file has cron schedules for the sandbox. In a cluster, the entity host evaluates them. The
// table tests/sdks/cron_forms.json holds both to the same forms and times.

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
)

const cronSearch = 50 * 366 * 24 * time.Hour // as far as the host looks

const (
	cronSecond = iota
	cronMinute
	cronHour
	cronDay
	cronMonth
	cronWeekday
)

// Beyond its numbers, a set has bits for special days. The weekday w has the bit 8*n + w for "w#n".
const (
	bitLastDay     = 32    // "L"
	bitLastWorkday = 33    // "LW"
	bitsLastOfKind = 8 * 6 // plus w: "wL"
)

// cron knows five fields, or six with the seconds first.
type cron struct {
	sets      [6]uint64
	eitherDay bool // a day matches by its number or by its weekday
	wallClock bool // it runs once a day also when the clocks skip or repeat its time
	zone      *time.Location
}

var cronFields = [6]struct {
	low, high int
	names     string
}{
	{0, 59, ""}, {0, 59, ""}, {0, 23, ""}, {1, 31, ""},
	{1, 12, "JAN FEB MAR APR MAY JUN JUL AUG SEP OCT NOV DEC"}, {0, 7, "SUN MON TUE WED THU FRI SAT"},
}

func parseCron(expression, timezone string, now time.Time) (*cron, error) {
	zone, err := time.LoadLocation(timezone)
	if err != nil || zone == time.Local {
		return nil, fmt.Errorf("unknown time zone %q: use a name such as Europe/Berlin, and import time/tzdata if the system has none", timezone)
	}
	c, parts := &cron{zone: zone}, strings.Fields(strings.ToUpper(expression))
	if len(parts) == len(c.sets)-1 {
		parts = slices.Insert(parts, cronSecond, "0")
		c.wallClock = parts[cronMinute][0] != '*' && parts[cronHour][0] != '*'
	}
	valid := len(parts) == len(c.sets)
	for index := 0; valid && index < len(parts); index++ {
		for term := range strings.SplitSeq(parts[index], ",") {
			set := cronTerm(term, index)
			c.sets[index], valid = c.sets[index]|set, valid && set != 0
		}
	}
	if !valid {
		const example = `minute, hour, day, month and weekday, as in "0 9 * * MON-FRI"`
		return nil, fmt.Errorf("invalid cron expression %q: write %s", expression, example)
	}
	c.sets[cronWeekday] |= c.sets[cronWeekday] >> 7 & 0x01010101010101 // Sunday is 0 or 7
	c.eitherDay = parts[cronDay][0] != '*' && parts[cronWeekday][0] != '*'
	if c.next(now).IsZero() {
		return nil, fmt.Errorf("the cron expression %q never matches", expression)
	}
	return c, nil
}

// digits returns the number that a text of digits spells, or -1.
func digits(text string) int {
	if n, err := strconv.ParseUint(text, 10, 31); err == nil {
		return int(n)
	}
	return -1
}

// cronValue returns the value of a number or name in a field, or -1.
func cronValue(text string, index int) int {
	field, n := cronFields[index], digits(text)
	if position := slices.Index(strings.Fields(field.names), text); position >= 0 {
		n = field.low + position
	}
	if n < field.low || n > field.high {
		return -1
	}
	return n
}

// cronTerm returns the bits of a term such as 1-5/2, or 0 if it is invalid.
func cronTerm(term string, index int) (set uint64) {
	if index == cronWeekday {
		if day, last := strings.CutSuffix(term, "L"); last && digits(day) >= 0 && digits(day) <= 7 {
			return 1 << (bitsLastOfKind + digits(day))
		}
		if day, nth, ok := strings.Cut(term, "#"); ok && cronValue(day, index) >= 0 && digits(nth) >= 1 && digits(nth) <= 5 {
			return 1 << (8*digits(nth) + cronValue(day, index))
		}
	}
	span, step, stepped := strings.Cut(term, "/")
	first, last, ranged := strings.Cut(span, "-")
	from, to, stride := cronValue(first, index), cronValue(first, index), 1
	if stepped {
		to, stride = cronFields[index].high, digits(step)
	}
	switch {
	case ranged:
		to = cronValue(last, index)
	case span == "*":
		from, to = cronFields[index].low, cronFields[index].high
	case span == "L" && index == cronDay:
		from, to = bitLastDay, bitLastDay
	case span == "LW" && index == cronDay:
		from, to = bitLastWorkday, bitLastWorkday
	}
	for n := from; from >= 0 && n <= to && stride > 0; n += stride {
		set |= 1 << n
	}
	return set
}

func (c *cron) has(index, n int) bool { return c.sets[index]>>n&1 == 1 }

func (c *cron) hasDate(at time.Time) bool {
	day, weekday := at.Day(), int(at.Weekday())
	last := time.Date(at.Year(), at.Month()+1, 0, 0, 0, 0, 0, time.UTC)
	lastWorkday := last.Day() - [7]int{time.Saturday: 1, time.Sunday: 2}[last.Weekday()]
	byNumber := c.has(cronDay, day) ||
		day == last.Day() && c.has(cronDay, bitLastDay) || day == lastWorkday && c.has(cronDay, bitLastWorkday)
	byWeekday := c.has(cronWeekday, weekday) || c.has(cronWeekday, 8*((day+6)/7)+weekday) ||
		day+7 > last.Day() && c.has(cronWeekday, bitsLastOfKind+weekday)
	return c.has(cronMonth, int(at.Month())) && (byNumber && byWeekday || c.eitherDay && (byNumber || byWeekday))
}

// next returns the first time of the schedule after a time, or the zero time.
func (c *cron) next(after time.Time) time.Time {
	if !c.wallClock {
		return c.match(after.In(c.zone))
	}
	for wall := c.match(wallOf(after.In(c.zone))); !wall.IsZero(); wall = c.match(wall) {
		if at := c.instantOf(wall); at.After(after) {
			return at
		}
	}
	return time.Time{}
}

// match returns the first second after a time that matches in that time's zone, or the zero time.
func (c *cron) match(after time.Time) time.Time {
	for at := after.Truncate(time.Second).Add(time.Second); at.Sub(after) < cronSearch; {
		seconds := 1
		switch {
		case !c.has(cronHour, at.Hour()) || !c.hasDate(at):
			seconds = 3600 - 60*at.Minute() - at.Second()
		case !c.has(cronMinute, at.Minute()):
			seconds = 60 - at.Second()
		case c.has(cronSecond, at.Second()):
			return at
		}
		at = at.Add(time.Duration(seconds) * time.Second)
	}
	return time.Time{}
}

// wallOf returns what the clocks show at a time, as a time in UTC.
func wallOf(at time.Time) time.Time {
	_, offset := at.Zone()
	return at.UTC().Add(time.Duration(offset) * time.Second)
}

// instantOf returns when the clocks first show a time, or the end of the gap in which they skip it.
func (c *cron) instantOf(wall time.Time) time.Time {
	for ; ; wall = wall.Add(time.Minute) {
		for _, side := range []time.Duration{-24 * time.Hour, 24 * time.Hour} {
			_, offset := wall.Add(side).In(c.zone).Zone()
			if at := wall.Add(-time.Duration(offset) * time.Second).In(c.zone); wallOf(at).Equal(wall) {
				return at
			}
		}
	}
}
