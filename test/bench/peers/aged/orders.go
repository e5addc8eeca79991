package aged

import (
	"context"
	"crypto/md5"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
)

const (
	// customers is the number of different values in the index.
	customers = 300_000
	// rangeSize is the number of orders in a page of the case range.
	rangeSize = 50
)

// order is a stored order. Its number determines all of it, so an order can be sent again, and checked.
type order struct {
	id, customer, text string
	key                string // of the command that creates it
}

// newOrder returns an order whose text compresses to half its size. The stored orders have the numbers from 1 on.
func newOrder(number, size int) order {
	random := rand.NewPCG(uint64(number), 0)
	var noise []byte
	for 2*len(noise) < size {
		noise = binary.LittleEndian.AppendUint64(noise, random.Uint64())
	}
	return order{
		id:       orderID(number),
		customer: customerOf(number),
		text:     hex.EncodeToString(noise)[:size],
		key:      uuidOf("key" + strconv.Itoa(number)),
	}
}

func orderID(number int) string { return uuidOf(strconv.Itoa(number)) }

func customerOf(number int) string { return uuidOf("customer" + strconv.Itoa(number%customers)) }

func newKey() string { return uuidOf("key" + strconv.Itoa(rand.Int())) }

// uuidOf returns what md5(text)::uuid returns in PostgreSQL.
func uuidOf(text string) string {
	h := md5.Sum([]byte(text))
	return fmt.Sprintf("%x-%x-%x-%x-%x", h[:4], h[4:6], h[6:8], h[8:10], h[10:])
}

// store is a client of a system. Each change stores an idempotency key in the same transaction.
type store interface {
	// create stores a new order, and returns the number of its changes.
	create(ctx context.Context, o order) (changes int64, _ error)
	// update changes an order, and returns the number of its changes.
	update(ctx context.Context, id, key string) (changes int64, _ error)
	// read returns an order's text.
	read(ctx context.Context, id string) (string, error)
	// find loads one customer's orders, and returns their ids.
	find(ctx context.Context, customer string) ([]string, error)
	// listFrom does the same for the first rangeSize orders from a customer on.
	listFrom(ctx context.Context, customer string) ([]string, error)
	// refusals returns the number of attempts that were refused for overload, and repeated.
	refusals() int64
	close()
}

// errWrong marks an answer that contradicts the stored data.
var errWrong = errors.New("wrong answer")

// traffic makes the calls of the loads, and checks their answers.
type traffic struct {
	store
	stored, size int
}

func (t traffic) createNumber(ctx context.Context, number int) error {
	changes, err := t.create(ctx, newOrder(number, t.size))
	if err == nil && changes != 1 {
		return fmt.Errorf("%w: the new order %s has %d changes", errWrong, orderID(number), changes)
	}
	return err
}

func (t traffic) createAny(ctx context.Context) error { return t.createNumber(ctx, rand.Int()) }

func (t traffic) updateAny(ctx context.Context) error {
	id := orderID(1 + rand.IntN(t.stored))
	changes, err := t.update(ctx, id, newKey())
	if err == nil && changes < 2 {
		return fmt.Errorf("%w: the stored order %s is missing", errWrong, id)
	}
	return err
}

func (t traffic) readNumber(ctx context.Context, number int) error {
	text, err := t.read(ctx, orderID(number))
	if err == nil && len(text) != t.size {
		return fmt.Errorf("%w: the order %s has a text of %d bytes", errWrong, orderID(number), len(text))
	}
	return err
}

func (t traffic) readAny(ctx context.Context) error { return t.readNumber(ctx, 1+rand.IntN(t.stored)) }

func (t traffic) findAny(ctx context.Context) error { return t.listAny(ctx, t.find) }

func (t traffic) rangeAny(ctx context.Context) error { return t.listAny(ctx, t.listFrom) }

// listAny lists by the customer of a stored order, which only a full page may lack.
func (t traffic) listAny(ctx context.Context, list func(context.Context, string) ([]string, error)) error {
	number := 1 + rand.IntN(t.stored)
	ids, err := list(ctx, customerOf(number))
	if err == nil && len(ids) < rangeSize && !slices.Contains(ids, orderID(number)) {
		return fmt.Errorf("%w: the order %s is not listed", errWrong, orderID(number))
	}
	return err
}
