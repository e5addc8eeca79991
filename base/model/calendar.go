package model

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"writ/base/cron"
	"writ/base/zones"
)

// maxMonths is the largest value of Timer.Months. It keeps the time of a timer's second occurrence within the
// range that can be stored.
const maxMonths = 1200

const (
	maxCronBytes = 256
	// Timer.Anchor must be within these years, because it is stored in Unix nanoseconds.
	minAnchorYear, maxAnchorYear = 1700, 2261
	// offsetRange is how far before and after a given time to look for a change of the zone's UTC offset, such
	// as the start of daylight saving time.
	offsetRange = 24 * time.Hour
)

// Validate checks the fields that say how the timer repeats: Every, Cron, Months, Anchor and Zone.
// Setting an invalid timer fails the handler, so call Validate first if the values
// come from a customer, and pass its error on:
//
//	t := entity.Timer{Cron: cmd.GetCron(), Zone: cmd.GetZone(), CatchUp: entity.CatchUpOnce, Command: &shopv1.Report{}}
//	if err := t.Validate(); err != nil {
//		return nil, c.Invalid("cron", "%v", err)
//	}
//	c.SetTimer("report", t)
func (t Timer) Validate() error {
	if t.Every != 0 && t.Every < time.Millisecond {
		return fmt.Errorf("the value of Every is %v: give at least 1ms", t.Every)
	}
	_, err := NewCalendar(t, time.Time{})
	return err
}

// Calendar computes the occurrences of a timer that has Cron or Months.
type Calendar struct {
	cron   *cron.Expression // nil if the timer repeats by months
	months int
	start  time.Time
	zone   *time.Location
}

// NewCalendar validates a timer's Cron, Months, Anchor and Zone, and returns the [Calendar] that they
// describe. It returns nil if none of them is set. Months are counted from Anchor if it is set, and otherwise
// from the given start time.
func NewCalendar(t Timer, start time.Time) (*Calendar, error) {
	switch {
	case !t.Anchor.IsZero() && (t.Months == 0 || t.Anchor.Year() < minAnchorYear || t.Anchor.Year() > maxAnchorYear):
		return nil, fmt.Errorf("set Anchor only with Months, and to a year from %d to %d", minAnchorYear, maxAnchorYear)
	case t.Cron == "" && t.Months == 0 && t.Zone == "":
		return nil, nil
	case t.Every != 0 || (t.Cron == "") == (t.Months == 0):
		return nil, errors.New("set only one of Every, Cron and Months, and Zone only with Cron or Months")
	case t.Months < 0 || t.Months > maxMonths:
		return nil, fmt.Errorf("the value of Months is %d: give 1 to %d", t.Months, maxMonths)
	}
	zone, err := zones.Load(t.Zone)
	if err != nil {
		return nil, fmt.Errorf("the Zone %w", err)
	}
	if !t.Anchor.IsZero() {
		start = t.Anchor
	}
	c := &Calendar{months: t.Months, start: start, zone: zone}
	if t.Cron == "" {
		return c, nil
	}
	if len(t.Cron) > maxCronBytes || strings.Contains(t.Cron, "TZ=") || strings.Contains(t.Cron, "@every") {
		return nil, fmt.Errorf("the Cron expression %.64q must have at most %d bytes, no time zone (set Zone) and no @every (set Every)",
			t.Cron, maxCronBytes)
	}
	if c.cron, err = cron.Parse(t.Cron); err != nil {
		return nil, fmt.Errorf("the Cron expression %.64q is not valid: %w", t.Cron, err)
	}
	return c, nil
}

// After returns the first occurrence that is later than t. Occurrences are found on the zone's wall
// clock, so a change to or from daylight saving time neither drops nor repeats a fixed time of day.
func (c *Calendar) After(t time.Time) time.Time {
	if c.cron != nil {
		return c.cronAfter(t)
	}
	if c.start.After(t) {
		return c.start
	}
	wall, start := c.wall(t), c.wall(c.start)
	passed := (wall.Year()-start.Year())*12 + int(wall.Month()-start.Month())
	for n := max(1, passed/c.months); ; n++ {
		if at := c.instant(addMonths(start, n*c.months)); at.After(t) {
			return at
		}
	}
}

// Resume returns the time after which the occurrence that follows a pending one is found. That one is due at the given
// time, by rules under which the zone had the given offset then. If the rules have changed since, its local time is
// now another instant, at which it must not fire again.
func (c *Calendar) Resume(due time.Time, offset time.Duration) time.Time {
	switch {
	case c.cron == nil: // no change of the rules moves a monthly occurrence by days
		return due.Add(2 * offsetRange)
	case c.cron.IsInterval(), offset == c.offset(due):
		return due
	}
	return c.instant(due.UTC().Add(offset))
}

// cronAfter returns the first time after t that matches the cron expression. Around a daylight saving change,
// a later local time can be an earlier instant, so it compares all nearby matches and returns the earliest.
func (c *Calendar) cronAfter(t time.Time) (first time.Time) {
	wall := t.UTC().Add(min(c.offset(t.Add(-offsetRange)), c.offset(t.Add(offsetRange))))
	for {
		wall = c.cron.Next(wall)
		instants := []time.Time{c.instant(wall)}
		// When the clocks go back, an hour occurs twice. A cron interval such as */15 fires during both
		// occurrences, so also add the second instant at which the clocks show this time.
		if second := wall.Add(-c.offset(wall.Add(offsetRange))); c.cron.IsInterval() && c.wall(second).Equal(wall) {
			instants = append(instants, second)
		}
		for _, at := range instants {
			if at.After(t) && (first.IsZero() || at.Before(first)) {
				first = at
			}
		}
		if !first.IsZero() && wall.Sub(first) >= max(c.offset(first.Add(-offsetRange)), c.offset(first.Add(offsetRange))) {
			return first
		}
	}
}

// addMonths adds months to t. If the resulting month lacks t's day, it uses the month's last day.
func addMonths(t time.Time, months int) time.Time {
	first := t.AddDate(0, months, 1-t.Day())
	return first.AddDate(0, 0, min(t.Day(), first.AddDate(0, 1, -1).Day())-1)
}

func (c *Calendar) offset(t time.Time) time.Duration {
	_, seconds := t.In(c.zone).Zone()
	return time.Duration(seconds) * time.Second
}

// wall returns the time that the zone's clocks show at t, expressed as a time in UTC.
func (c *Calendar) wall(t time.Time) time.Time { return t.UTC().Add(c.offset(t)) }

// instant returns the moment at which the zone's clocks first show the given local time. If the clocks skip
// that time, it is read with the UTC offset from before the change, as in RFC 5545: 02:30 becomes 03:30.
func (c *Calendar) instant(wall time.Time) time.Time {
	before, after := wall.Add(-c.offset(wall.Add(-offsetRange))), wall.Add(-c.offset(wall.Add(offsetRange)))
	if !c.wall(before).Equal(wall) && c.wall(after).Equal(wall) {
		return after
	}
	return before
}
