package nodetest_test

import (
	"fmt"
	"runtime"
	"strings"
	"sync"
	"testing"

	"writ/actors/account"
	"writ/actors/entity"
	"writ/actors/entitytest"
	"writ/cmd/node/nodetest"
	accountv1 "writ/proto/writ/account/v1"
)

var euro = &accountv1.Deposit{AmountMinor: 1, Currency: "EUR"}

func TestKilledNodesComeBackWithTheirData(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	c := nodetest.Start(t, 3, account.Kinds)
	entitytest.Call(t, c.Client(), account.Deposit, "ann", euro)
	leader := c.Leader(entity.To(account.AccountKind, "ann"))
	c.Kill(leader)
	entitytest.Call(t, c.Client(), account.Deposit, "ann", euro)
	if got, want := c.Audit(), (nodetest.Counts{Effects: 2, Applied: 2}); got != want {
		t.Errorf("without %s the audit counts %+v, want %+v", leader, got, want)
	}
	all := []string{"n1", "n2", "n3"}
	for _, name := range all {
		if name != leader {
			c.Kill(name)
		}
	}
	c.Restart(all...)
	entitytest.Equal(t, entitytest.Call(t, c.Client(), account.Deposit, "ann", euro), &accountv1.Balance{AmountMinor: 3, Currency: "EUR"})
	c.Audit()
}

// doomed is a test that is meant to be ended.
type doomed struct {
	testing.TB
	cause string
}

func (d *doomed) Fatalf(format string, args ...any) {
	d.cause = fmt.Sprintf(format, args...)
	runtime.Goexit()
}

func TestMistakesEndTheTestWithTheirCause(t *testing.T) {
	t.Parallel()
	d := &doomed{TB: t}
	c := nodetest.Start(d, 1, func() []entity.Definer { return []entity.Definer{account.Account()} })
	entitytest.Call(t, c.Client(), account.Deposit, "ann", euro)
	for want, do := range map[string]func(){
		`is parked: UNKNOWN_KIND: the kind "statement"`: c.Quiesce,
		`no node "n2"`:  func() { c.Kill("n2") },
		"kill it first": func() { c.Restart("n1") },
	} {
		var ended sync.WaitGroup
		ended.Go(do)
		ended.Wait()
		if !strings.Contains(d.cause, want) {
			t.Errorf("ended with %q, want %q", d.cause, want)
		}
	}
}
