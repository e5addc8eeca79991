package admission

import (
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"writ/base/model"
)

var owner = model.Ref{Tenant: "t", Kind: "k"}

const poolBytes = 1 << 20

func newPool() *Pool {
	return NewMemory(func() int64 { return poolCount * poolBytes }, func() bool { return false }, time.Hour).Pool(Client, 0)
}

func TestWaitersAreWokenInOrderAndFewAtATime(t *testing.T) {
	p := newPool()
	full := p.Lend(owner, poolBytes)
	var asked, woken []*Loan
	for range 3 * maxWoken {
		l, _ := p.RequestWakeup(&Call{Ref: owner}, 1, func(l *Loan) { woken = append(woken, l) }) // only clients are refused
		asked = append(asked, l)
	}
	full.Return()
	for i, l := range asked {
		if want := asked[:min(i+maxWoken, len(asked))]; !slices.Equal(woken, want) {
			t.Fatalf("after %d have returned their loans, %d are woken, want the first %d", i, len(woken), len(want))
		}
		l.Return()
	}
}

// Late calls that took memory would leave the queue only as fast as work ends, and make the calls behind them late too.
func TestLateCallsTakeNoMemory(t *testing.T) {
	for seed := range uint64(20) {
		synctest.Test(t, func(t *testing.T) {
			random, p := rand.New(rand.NewPCG(seed, 0)), newPool()
			full := p.Lend(owner, poolBytes)
			late, refused, started := 1+random.IntN(3*maxWoken), 0, 0
			for i := range late + 1 {
				c := &Call{Ref: owner, Retried: true, Deadline: time.Now().Add(time.Second)}
				if i == late {
					c.Deadline = c.Deadline.Add(time.Minute)
				}
				_, err := p.RequestWakeup(c, poolBytes, func(l *Loan) {
					if l.Refusal != nil {
						refused++
					} else {
						started++
					}
				})
				if err != nil {
					t.Fatalf("seed %d: %v", seed, err)
				}
			}
			<-time.After(time.Second)
			full.Return()
			if refused != late || started != 1 || p.used.Load() != poolBytes {
				t.Errorf("seed %d: %d of %d late calls are refused, %d started, and %d bytes are reserved", seed, refused, late, started, p.used.Load())
			}
		})
	}
}

func TestOnlyTheBytesOfOthersOverdrawAPool(t *testing.T) {
	p := newPool()
	defer p.Lend(owner, overdraft*poolBytes).Return()
	if !p.Overdrawn(0) || p.Overdrawn(1) {
		t.Errorf("overdrawn by others: %t, and with one byte of the caller's: %t", p.Overdrawn(0), p.Overdrawn(1))
	}
}

// Otherwise a request that is larger than a small pool would be granted and withdrawn forever.
func TestOwnLoanDoesNotSaturateAPool(t *testing.T) {
	p := newPool()
	own := p.Lend(owner, overdraft*poolBytes)
	defer own.Return()
	if p.Saturated(own) {
		t.Error("saturated by the request's own loan")
	}
	defer p.Lend(owner, overdraft*poolBytes).Return()
	if !p.Saturated(own) {
		t.Error("not saturated by the loan of another")
	}
}
