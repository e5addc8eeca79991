package jobs_test

import (
	"context"
	"io"
	"strings"
	"sync"
	"testing"
	"time"

	"writ/actors/entity"
	"writ/cmd/node/cli"
	"writ/internal/tools/exitcode"
	nodev1 "writ/proto/writ/node/v1"
	"writ/test/helpers/virtual"
	v1 "writ/test/proto/writ/testing/v1"
)

const pay = "entities send --kind customer --command writ.testing.v1.Touch --name bonus "

// payroll is a cluster whose customers are paid by a job.
type payroll struct {
	*cluster
	mu sync.Mutex
	// refuse returns the handler's error. It may be nil.
	refuse func(*entity.Context) error
	paidAt []time.Time
}

func (p *payroll) refusing(refuse func(*entity.Context) error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.refuse = refuse
}

func (p *payroll) define() entity.Definer {
	k := entity.NewKind[*v1.Order]("customer")
	entity.Handle(k, func(_ *entity.Context, _ *v1.Order, create *v1.Told) (*v1.Told, error) { return create, nil })
	entity.Handle(k, func(c *entity.Context, s *v1.Order, cmd *v1.Touch) (*v1.Touch, error) {
		p.mu.Lock()
		defer p.mu.Unlock()
		if s.Currency += "$"; p.refuse != nil {
			if err := p.refuse(c); err != nil {
				return nil, err
			}
		}
		p.paidAt = append(p.paidAt, time.Now())
		return cmd, nil
	})
	return k
}

// paidOnce requires that the given number of a tenant's customers has been paid once, and none twice.
func (p *payroll) paidOnce(tenant string, want int) {
	p.t.Helper()
	if states := p.writ(0, "export --kind customer --states --tenant "+tenant); strings.Count(states, "$") != want || strings.Contains(states, "$$") {
		p.t.Fatalf("%d payments to %d customers, and %d were paid twice", strings.Count(states, "$"), want, strings.Count(states, "$$"))
	}
}

func TestPayments(t *testing.T) {
	for name, test := range map[string]func(*payroll){
		"failures are listed and retried": func(p *payroll) {
			p.create(700, &v1.Told{})
			p.refusing(func(c *entity.Context) error {
				if len(c.ID()) < 4 {
					return nil
				}
				return c.Invalid("amount", "too high")
			})
			p.expect(exitcode.Failed, "entities send --kind customer --command writ.testing.v1.Touch --dry-run", "100 executed, 0 skipped, 0 rejected, 600 failed")
			p.expect(exitcode.Failed, pay, "100 executed, 0 skipped, 0 rejected, 600 failed")
			p.expect(exitcode.Failed, "jobs retry bonus", "100 executed, 0 skipped, 0 rejected, 600 failed")
			if n := strings.Count(p.writ(0, "jobs failures bonus"), "amount: too high"); n != 600 {
				p.t.Fatalf("%d of 600 failures are listed", n)
			}
			p.refusing(nil)
			<-time.After(3 * window)
			p.expect(0, "jobs retry bonus", "700 executed, 0 skipped, 0 rejected, 0 failed, 0 unknown")
			p.expect(0, "jobs retry bonus", "700 executed")
			p.paidOnce("default", 700)
		},
		"the rate holds after an outage": func(p *payroll) {
			p.create(200, &v1.Told{})
			p.refusing(func(c *entity.Context) error { return c.NotYet(time.Second, "DOWN", "the workers are down") })
			p.writ(0, pay+"--rate 5 --detach")
			<-time.After(3 * window)
			p.refusing(nil)
			p.expect(0, "jobs show bonus --follow", "200 executed, 0 skipped, 0 rejected, 0 failed, 0 unknown")
			for i, at := range p.paidAt[6:] {
				if at.Sub(p.paidAt[i]) < time.Second {
					p.t.Fatalf("7 payments within %v at a rate of 5", at.Sub(p.paidAt[i]))
				}
			}
		},
		"a refused entity is not unknown": func(p *payroll) {
			p.create(50, &v1.Told{})
			p.refusing(func(c *entity.Context) error { return c.NotYet(time.Second, "DOWN", "the workers are down") })
			p.writ(0, pay+"--rate 10 --detach")
			<-time.After(20 * time.Second)
			p.writ(0, "jobs pause bonus")
			p.await("bonus", func(job *nodev1.Job) bool { return job.GetInProgress() == 0 })
			p.refusing(nil)
			p.deploy(p.define)
			p.writ(0, "jobs cancel bonus")
			p.expect(exitcode.Failed, "jobs show bonus --follow", "0 executed, 0 skipped, 0 rejected, 0 failed, 0 unknown")
			p.expect(0, "jobs retry bonus", "50 executed")
			p.paidOnce("default", 50)
		},
		"an unanswered attempt stays in doubt": func(p *payroll) {
			p.create(1, &v1.Told{})
			answer := make(chan struct{})
			p.refusing(func(*entity.Context) error { <-answer; return nil })
			p.writ(0, pay+"--detach")
			<-time.After(10 * time.Second)
			p.writ(0, "jobs cancel bonus")
			p.expect(exitcode.Unknown, "jobs show bonus --follow", "1 unknown")
			close(answer)
			<-time.After(3 * window)
			p.expect(exitcode.Unknown, "jobs retry bonus", "c0 unknown EXPIRED")
			p.paidOnce("default", 1)
		},
		"one job covers all tenants": func(p *payroll) {
			tenants := []string{"a", "b", "c"}
			for _, tenant := range tenants {
				for _, id := range []string{"x1", "x2", "x3", "y"} {
					p.writ(0, "submit --kind customer --key k --command writ.testing.v1.Told --data {} --id "+id+" --tenant "+tenant)
				}
			}
			p.expect(0, "entities rewrite --kind customer --tenant fresh --allow-empty", "done")
			p.expect(exitcode.Failed, pay+"--tenant misspelled", `tenant "misspelled" has no entities`)
			p.refusing(func(c *entity.Context) error {
				if c.Tenant() == "b" {
					panic("on purpose")
				}
				return nil
			})
			p.writ(0, pay+"--all-tenants --prefix x --rate 1 --detach")
			p.await("bonus", func(job *nodev1.Job) bool { return job.GetCounts().GetExecuted() > 0 })
			p.deploy(p.define)
			p.expect(exitcode.Failed, "jobs show bonus --follow", "9 of 9, and 0 in progress outcomes 6 executed, 0 skipped, 0 rejected, 3 failed")
			p.expect(0, "jobs failures bonus", "b x2 failed HANDLER_PANIC")
			p.refusing(nil)
			p.expect(0, "jobs retry bonus", "9 executed")
			p.expect(exitcode.Failed, pay+"--tenant a", "cannot share its name")
			for _, tenant := range tenants {
				p.paidOnce(tenant, 3)
			}
		},
		"a removal outlives its terminal and its node": func(p *payroll) {
			p.create(1100, &v1.Told{})
			terminal, closeTerminal := context.WithCancel(p.t.Context())
			cli.Run(terminal, []string{"tenants", "remove", "default", "--yes", "--addr", p.Addresses("n1").GRPC}, io.Discard, onWrite(closeTerminal), p.define())
			p.deploy(p.define)
			p.expect(0, "jobs show _remove --follow", "remove tenant state done")
			if left, _, _ := strings.Cut(p.writ(0, "entities count --kind customer"), "\n"); left != "0" { // a note on the tenant follows
				p.t.Fatal(left, "entities are left")
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			virtual.Test(t, func(t *testing.T) {
				p := &payroll{}
				p.cluster = start(t, p.define, "n1")
				test(p)
			})
		})
	}
}

// onWrite is a writer that calls a function.
type onWrite func()

func (f onWrite) Write(text []byte) (int, error) {
	f()
	return len(text), nil
}
