package entity

import (
	"errors"
	"fmt"
	"strings"
	"time"
	_ "time/tzdata" // a container image may have no zone database

	"github.com/robfig/cron/v3"
)

// maxMonths keeps the second occurrence within the times that can be stored.
const maxMonths = 1200

// Calendar is for the runtime: the occurrences of a timer with Cron or Months.
type Calendar struct {
	cron   cron.Schedule // nil: by months
	months int
	start  time.Time
	zone   *time.Location
}

// Calendar is for the runtime: it checks Cron, Months and Zone, and returns nil if the timer has
// none of them. Months are counted from start.
func (t *Timer) Calendar(start time.Time) (*Calendar, error) {
	switch {
	case t.Cron == "" && t.Months == 0 && t.Zone == "":
		return nil, nil
	case t.Every != 0 || (t.Cron == "") == (t.Months == 0):
		return nil, errors.New("set only one of Every, Cron and Months, and Zone only with Cron or Months")
	case t.Months < 0 || t.Months > maxMonths:
		return nil, fmt.Errorf("the value of Months is %d: give 1 to %d", t.Months, maxMonths)
	}
	zone, err := time.LoadLocation(t.Zone)
	if err != nil || zone == time.Local { //nolint:gosmopolitan // refused, because it differs between nodes
		return nil, fmt.Errorf("the Zone %.64q is not an IANA time zone, such as Europe/Berlin", t.Zone)
	}
	c := &Calendar{months: t.Months, start: start, zone: zone}
	if t.Cron == "" {
		return c, nil
	}
	if len(t.Cron) > 256 || strings.Contains(t.Cron, "TZ=") || strings.Contains(t.Cron, "@every") {
		return nil, fmt.Errorf("the Cron expression %.64q must have at most 256 bytes, no time zone (set Zone) and no @every (set Every)", t.Cron)
	}
	if c.cron, err = cron.ParseStandard(t.Cron); err != nil {
		return nil, fmt.Errorf("the Cron expression %.64q is not valid: %w", t.Cron, err)
	}
	if c.cron.Next(time.Unix(0, 0).UTC()).IsZero() {
		return nil, fmt.Errorf("the Cron expression %.64q matches no date", t.Cron)
	}
	return c, nil
}

// After is the first occurrence that is later than t. Occurrences are found on the zone's wall
// clock, so a change to or from daylight saving time neither drops nor repeats one.
func (c *Calendar) After(t time.Time) time.Time {
	wall := c.wall(t)
	if c.cron != nil {
		// From a little earlier: an occurrence in a skipped hour is due after that hour.
		wall = wall.Add(min(0, c.offset(t.Add(-time.Hour))-c.offset(t)))
		for {
			next := c.cron.Next(wall)
			if next.IsZero() { // it looks five years ahead, and 29 February can take eight
				wall = wall.AddDate(4, 0, 0)
				continue
			}
			wall = next
			if c.instant(wall).After(t) {
				return c.instant(wall)
			}
		}
	}
	if c.start.After(t) {
		return c.start
	}
	start := c.wall(c.start)
	passed := (wall.Year()-start.Year())*12 + int(wall.Month()-start.Month())
	for n := max(1, passed/c.months); ; n++ {
		if at := c.instant(addMonths(start, n*c.months)); at.After(t) {
			return at
		}
	}
}

// addMonths takes the last day of a month that is too short.
func addMonths(t time.Time, months int) time.Time {
	first := t.AddDate(0, months, 1-t.Day())
	return first.AddDate(0, 0, min(t.Day(), first.AddDate(0, 1, -1).Day())-1)
}

func (c *Calendar) offset(t time.Time) time.Duration {
	_, seconds := t.In(c.zone).Zone()
	return time.Duration(seconds) * time.Second
}

// wall is what the zone's clocks show at t, written as a time in UTC.
func (c *Calendar) wall(t time.Time) time.Time { return t.UTC().Add(c.offset(t)) }

// instant is when the zone's clocks first show wall. A time that they skip is read with the
// offset from before the change, as in RFC 5545: 02:30 becomes 03:30.
func (c *Calendar) instant(wall time.Time) time.Time {
	const day = 24 * time.Hour
	before, after := wall.Add(-c.offset(wall.Add(-day))), wall.Add(-c.offset(wall.Add(day)))
	if !c.wall(before).Equal(wall) && c.wall(after).Equal(wall) {
		return after
	}
	return before
}
