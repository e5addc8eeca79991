package aged

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"
)

// The names that the targets refer to.
const (
	caseLight  = "light"
	caseRate   = "rate"
	caseRead   = "read"
	caseFind   = "find"
	caseRange  = "range"
	caseUpdate = "update"
	caseNew    = "new"
	caseSaga   = "saga"
	caseStart  = "start"
	// loaded is the suffix of an operation's form with a light load.
	loaded = "+load"
)

// benchCase is a load, an operation, or a case of the second day.
type benchCase struct {
	name, about string
	// load measures a cluster that serves.
	load func(ctx context.Context, c *cluster, duration time.Duration) (figures, error)
	// operation is set instead of load.
	operation *operation
	// secondDay is set instead of both. It starts the servers itself.
	secondDay func(ctx context.Context, c *cluster, duration time.Duration) (figures, error)
	// withLoad adds a light load to the operation.
	withLoad bool
	duration time.Duration

	needsOrders, needsSagas, needsWrit, needsThree, needsBackup bool
	needsShape                                                  shape
}

// allCases returns the cases in the order in which they run. The loads that add much data come last.
func allCases() []benchCase {
	cases := []benchCase{
		{name: caseLight, about: "new orders at the rate -light", load: lightLoad},
		{name: caseRate, about: "new orders at the rate -rate", load: steadyLoad},
		{name: caseRead, about: "reads of random stored orders", load: readLoad, needsOrders: true},
		{name: caseFind, about: "lists of one customer's orders", load: findLoad, needsOrders: true},
		{name: caseRange, about: "lists of 50 orders, from a customer on", load: rangeLoad, needsOrders: true},
		{name: caseUpdate, about: "updates of random stored orders", load: updateLoad, needsOrders: true},
		{name: caseNew, about: "new orders", load: newLoad},
		{name: caseSaga, about: "the order saga", load: sagaLoad, needsWrit: true},
	}
	for _, c := range operations() {
		c.needsOrders = true
		cases = append(cases, c)
		c.name += loaded
		c.withLoad = true
		cases = append(cases, c)
	}
	return append(cases, secondDayCases()...)
}

func describeCases() string {
	var b strings.Builder
	b.WriteString("the cases to run, each optionally with its own duration, as in new=3m,read=30s,audit+load:")
	for _, c := range allCases() {
		if !c.withLoad {
			fmt.Fprintf(&b, "\n  %-12s %s", c.name, c.about)
		}
	}
	b.WriteString("\nAn operation with the suffix " + loaded + " has the light load beside it, or after it if it begins without a server." +
		"\n\"loads\" stands for start and the cases from rate to saga, \"operations\" for all operations in both forms," +
		"\nand \"second-day\" for the cases from timelines on.")
	return b.String()
}

func (c benchCase) isNamed(name string) bool {
	switch name {
	case "loads":
		return c.name == caseStart || c.load != nil && c.name != caseLight
	case "operations":
		return c.operation != nil
	case "second-day":
		return c.secondDay != nil
	}
	return c.name == name
}

// parseCases returns the chosen cases. It adds the case light if an operation's latency is to be compared with it.
func parseCases(list string, duration time.Duration) ([]benchCase, error) {
	cases := allCases()
	for text := range strings.SplitSeq(list, ",") {
		name, own, hasOwn := strings.Cut(text, "=")
		length := duration
		if hasOwn {
			length, _ = time.ParseDuration(own)
		}
		if length <= 0 || !slices.ContainsFunc(cases, func(c benchCase) bool { return c.isNamed(name) }) {
			return nil, fmt.Errorf("%q is not a case with an optional duration: -h lists them", text)
		}
		for i, c := range cases {
			if c.isNamed(name) {
				cases[i].duration = length
			}
		}
	}
	if cases[0].duration == 0 && slices.ContainsFunc(cases, func(c benchCase) bool { return c.withLoad && c.duration > 0 }) {
		cases[0].duration = duration
	}
	return slices.DeleteFunc(cases, func(c benchCase) bool { return c.duration == 0 }), nil
}

func (c benchCase) appliesTo(s setup) bool {
	if c.needsShape != plain && c.needsShape != s.shape || c.needsSagas && s.sagas == 0 || c.name == caseCold && s.system != thisVersion {
		return false
	}
	return (!c.needsOrders || s.orders > 0) && (!c.needsWrit || s.system != postgreSQL) && (!c.needsThree || s.nodes == 3)
}

// run returns the case's figures. It returns them together with an error if they do not count, but may be of interest.
func (c benchCase) run(ctx context.Context, on *cluster) (figures, error) {
	if c.operation != nil {
		return c.operation.measure(ctx, on, c.withLoad, c.duration)
	}
	if c.secondDay != nil {
		return c.secondDay(ctx, on, c.duration)
	}
	if err := on.serve(ctx); err != nil {
		return nil, err
	}
	return c.load(ctx, on, c.duration)
}
