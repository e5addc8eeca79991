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
