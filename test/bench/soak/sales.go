package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/proto"

	"writ/actors/client"
	"writ/base/syncutil"
	accountv1 "writ/proto/writ/account/v1"
	testingv1 "writ/test/proto/writ/testing/v1"
)

const (
	salesClients = 16
	// The transfers move one cent between two of salesAccounts accounts, which begin with openingBalance.
	salesAccounts  = 100
	openingBalance = 1_000_000_000
)

// salesLoad sends new orders, updates of stored orders and transfers to test/bench/agednode, a third of each. A client's
// commands follow from their numbers, so they can be sent again, and their effects can be computed.
type salesLoad struct {
	client *client.Client
	stored int
	// answered counts the acknowledged commands of each client.
	answered [salesClients]atomic.Int64
	stopping atomic.Bool
	cancel   context.CancelFunc
	running  errgroup.Group
}

// salesCommand is one command. The field "updated" is the number of the stored order that it changes, or else -1.
type salesCommand struct {
	kind, id, key string
	message       proto.Message
	updated       int
}

func newSalesLoad(nodes []*node, stored int) (*salesLoad, error) {
	c, err := client.New(client.Config{Addresses: strings.Split(addresses(nodes, grpcPort), ",")})
	return &salesLoad{client: c, stored: stored, cancel: func() {}}, err
}

func (l *salesLoad) close() error {
	l.cancel()
	_ = l.running.Wait() // stop has reported its error, or the row has failed
	return l.client.Close()
}

// newSale creates an order of 1 kB with a random id.
func newSale(name string, number int) salesCommand {
	_, key, body := document(number)
	order := &testingv1.Order{To: &testingv1.Address{Street: uuidOf("customer", number%300_000)}, Notes: []string{body.GetValue()}}
	return salesCommand{kind: "sale", id: uuidOf(name, "/", number), key: key, message: order, updated: -1}
}

func storedSale(number int) salesCommand { return newSale("stored", number) }

func (l *salesLoad) command(sender int, number int64) salesCommand {
	random := rand.New(rand.NewPCG(uint64(sender), uint64(number)))
	key := fmt.Sprint(sender, "-", number)
	switch number % 3 {
	case 0:
		return newSale(strconv.Itoa(sender), int(number))
	case 1:
		updated := random.IntN(l.stored)
		return salesCommand{kind: "sale", id: storedSale(updated).id, key: key, message: &testingv1.Order{}, updated: updated}
	}
	from := random.IntN(salesAccounts)
	to := (from + 1 + random.IntN(salesAccounts-1)) % salesAccounts
	transfer := &accountv1.Transfer{To: strconv.Itoa(to), AmountMinor: 1, Currency: "EUR"}
	return salesCommand{kind: "account", id: strconv.Itoa(from), key: key, message: transfer, updated: -1}
}

// submit sends a command until it has an outcome, however long the cluster is down.
func (l *salesLoad) submit(ctx context.Context, c salesCommand) (*client.Outcome, error) {
	for {
		outcome, err := l.client.Submit(ctx, c.kind, c.id, c.key, c.message, client.SubmitOptions{})
		if e, failed := errors.AsType[*client.Error](err); !failed || e.Reason == client.ReasonInvalid || e.Reason == client.ReasonKeyReused {
			return outcome, err
		}
		if !syncutil.Sleep(ctx, 100*time.Millisecond) {
			return nil, err
		}
	}
}

// fill stores the old orders, and opens the accounts.
func (l *salesLoad) fill(ctx context.Context) error {
	return errors.Join(forEach(ctx, l.stored+salesAccounts, func(ctx context.Context, i int) error {
		c := salesCommand{kind: "account", id: strconv.Itoa(i), key: "open", message: &accountv1.Deposit{AmountMinor: openingBalance, Currency: "EUR"}}
		if i >= salesAccounts {
			c = storedSale(i - salesAccounts)
		}
		_, err := l.submit(ctx, c)
		return err
	}), ctx.Err())
}

// start sends up to so many commands per second, until stop is called.
func (l *salesLoad) start(ctx context.Context, perSecond float64) {
	ctx, l.cancel = context.WithCancel(ctx)
	interval := time.Duration(salesClients / perSecond * float64(time.Second))
	for sender := range salesClients {
		l.running.Go(func() error {
			for !l.stopping.Load() {
				began := time.Now()
				if _, err := l.submit(ctx, l.command(sender, l.answered[sender].Load())); err != nil {
					return err
				}
				l.answered[sender].Add(1)
				syncutil.Sleep(ctx, interval-time.Since(began))
			}
			return nil
		})
	}
}

// stop waits until every command that was sent has its outcome.
func (l *salesLoad) stop() error {
	l.stopping.Store(true)
	return l.running.Wait()
}

// acknowledged returns the number of each client's commands that have been answered.
func (l *salesLoad) acknowledged() (counts []int64) {
	for sender := range salesClients {
		counts = append(counts, l.answered[sender].Load())
	}
	return counts
}

func (l *salesLoad) total() (sum float64) {
	for _, n := range l.acknowledged() {
		sum += float64(n)
	}
	return sum
}

// resend sends the first commands of each client again. Those before "kept" must be replayed.
func (l *salesLoad) resend(ctx context.Context, until, kept []int64) error {
	return errors.Join(forEach(ctx, salesClients, func(ctx context.Context, sender int) error {
		for number := range until[sender] {
			c := l.command(sender, number)
			outcome, err := l.submit(ctx, c)
			if err != nil {
				return err
			}
			if number < kept[sender] && !outcome.Replayed {
				return fmt.Errorf("the acknowledged command %s of %s/%s was lost", c.key, c.kind, c.id)
			}
		}
		return nil
	}), ctx.Err())
}

// check compares the balances and all stored orders with the commands. No event may be waiting.
func (l *salesLoad) check(ctx context.Context) error {
	updates := make([]int64, l.stored)
	gains := map[string]int64{}
	for sender, count := range l.acknowledged() {
		for number := range count {
			c := l.command(sender, number)
			if transfer, ok := c.message.(*accountv1.Transfer); ok {
				gains[c.id]--
				gains[transfer.GetTo()]++
			} else if c.updated >= 0 {
				updates[c.updated]++
			}
		}
	}
	return errors.Join(forEach(ctx, l.stored+salesAccounts, func(ctx context.Context, i int) error {
		if i < salesAccounts {
			return l.checkAmount(ctx, "account", strconv.Itoa(i), openingBalance+gains[strconv.Itoa(i)])
		}
		return l.checkAmount(ctx, "sale", storedSale(i-salesAccounts).id, 1+updates[i-salesAccounts])
	}), ctx.Err())
}

func (l *salesLoad) checkAmount(ctx context.Context, kind, id string, want int64) error {
	found, err := l.client.Read(ctx, kind, id, client.ReadOptions{})
	if err != nil {
		return err
	}
	if state, ok := found.State.(interface{ GetAmountMinor() int64 }); !ok || state.GetAmountMinor() != want {
		return fmt.Errorf("%s/%s has the state %.100v, want the amount %d", kind, id, fmt.Sprint(found.State), want)
	}
	return nil
}
