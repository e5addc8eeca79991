package check

import (
	"cmp"
	"encoding/binary"
	"slices"
	"time"

	"github.com/anishathalye/porcupine"
)

// LinearizableTransfers checks that the history of each given account, including its transfers, is
// linearizable. Every operation must have a known outcome.
//
// Besides its clients' commands, an account handles two events that no client sees: the credit of an incoming
// transfer, and the acknowledgement of an outgoing one. They arrive at an unknown time after the transfer was
// requested, and in order within each lane. Every command and event increases the version by one, so the
// answers show how many events were applied between two commands, and what they must add up to.
func LinearizableTransfers(ops []Op, accounts []string, limit time.Duration) error {
	var f findings
	var transfers []Op
	for _, op := range ops {
		switch {
		case op.Action == Read:
		case op.Answer.Verdict == Unknown:
			f.add("key %q has no known outcome", op.Key)
		case op.Action == Transfer && op.Answer.Verdict == Executed:
			transfers = append(transfers, op)
		}
	}
	if err := f.err(); err != nil {
		return err
	}
	// The events of a lane are ordered by the versions of their source.
	slices.SortStableFunc(transfers, func(a, b Op) int { return cmp.Compare(a.Answer.Version, b.Answer.Version) })
	for _, name := range accounts {
		l := newAccountHistory(name, ops, transfers)
		events := len(l.history) - l.operations
		switch porcupine.CheckOperationsTimeout(l.model(), l.history, limit) {
		case porcupine.Ok:
		case porcupine.Illegal:
			f.add("%s: its %d operations and %d events have no order that explains them", name, l.operations, events)
		case porcupine.Unknown:
			f.add("%s: no verdict on its %d operations and %d events within %v", name, l.operations, events, limit)
		}
	}
	return f.err()
}

// accountHistory holds the operations and events of one account.
type accountHistory struct {
	history    []porcupine.Operation
	operations int
	// decided holds the versions at which clients' commands were decided.
	decided map[uint64]bool
	// known has the balance at each version for which an answer reveals it, and at lists those versions in
	// order. They prune the search, which would otherwise try events first and notice only at the next
	// command that they do not add up.
	known map[uint64]Balance
	at    []uint64
}

// accountState is an account at one version. done counts the applied events of each lane.
type accountState struct {
	balance Balance
	version uint64
	done    string
}

// transferEvent is the credit or the acknowledgement of a transfer. place is its position in its lane.
type transferEvent struct {
	transfer    Op
	credit      bool
	lane, place int
}

func newAccountHistory(name string, ops, transfers []Op) *accountHistory {
	l := &accountHistory{decided: map[uint64]bool{}, known: map[uint64]Balance{}}
	var end time.Duration
	for _, op := range ops {
		end = max(end, op.Return)
		v := op.Answer.Verdict
		if op.Account != name || (v != Executed && v != Rejected) || (v == Rejected && op.Action == Read) {
			continue
		}
		l.history = append(l.history, porcupine.Operation{ClientId: op.Client, Input: op, Call: int64(op.Call), Return: int64(op.Return)})
		l.operations++
		l.learn(op)
	}
	for version := range l.known {
		l.at = append(l.at, version)
	}
	slices.Sort(l.at)
	type lane struct {
		peer   string
		credit bool
	}
	lanes, count := map[lane]int{}, map[lane]int{}
	add := func(transfer Op, on lane) {
		if _, ok := lanes[on]; !ok {
			lanes[on] = len(lanes)
		}
		l.history = append(l.history, porcupine.Operation{
			Input: transferEvent{transfer, on.credit, lanes[on], count[on]}, Call: int64(transfer.Call), Return: int64(end + 1),
		})
		count[on]++
	}
	for _, t := range transfers {
		if t.To == name {
			add(t, lane{t.Account, true})
		}
		if t.Account == name {
			add(t, lane{t.To, false})
		}
	}
	return l
}

// learn records the balances before and after an operation, as far as its answer reveals them.
func (l *accountHistory) learn(op Op) {
	a := op.Answer
	if op.Action != Read {
		l.decided[a.Version] = true
	}
	if a.Verdict != Executed {
		return
	}
	l.known[a.Version] = a.Balance
	before := a.Balance
	switch op.Action {
	case Deposit:
		before.Amount -= op.Amount
	case Withdraw:
		before.Amount += op.Amount
	case Transfer:
		before.Amount += op.Amount
		before.InFlight -= op.Amount
		before.Pending--
	case Read:
		return
	}
	if a.Version > 1 {
		l.known[a.Version-1] = before
	}
}

func (l *accountHistory) model() porcupine.Model {
	return porcupine.Model{
		Init: func() any { return accountState{} },
		Step: func(state, input, _ any) (bool, any) {
			m := state.(accountState)
			if e, ok := input.(transferEvent); ok {
				ok, next := l.applyEvent(m, e)
				return ok, next
			}
			ok, next := decide(m, input.(Op))
			return ok, next
		},
	}
}

// decide reports whether a client's operation can take effect in state m, and returns the resulting state.
func decide(m accountState, op Op) (bool, accountState) {
	next, a := m, op.Answer
	switch op.Action {
	case Read:
		return a.Version == m.version && a.Balance == m.balance, m
	case Deposit:
		next.balance.Amount += op.Amount
	case Withdraw:
		next.balance.Amount -= op.Amount
	case Transfer:
		next.balance.Amount -= op.Amount
		next.balance.InFlight += op.Amount
		next.balance.Pending++
	}
	next.version++
	overdrawn := next.balance.Amount < 0
	if a.Verdict == Rejected { // The model rejects a command only for an overdraft.
		next.balance = m.balance
		return overdrawn && a.Version == next.version, next
	}
	return !overdrawn && a.Version == next.version && a.Balance == next.balance, next
}

// applyEvent reports whether an event can be applied in state m, and returns the resulting state.
func (l *accountHistory) applyEvent(m accountState, e transferEvent) (bool, accountState) {
	next := m
	next.version++
	if l.decided[next.version] {
		return false, m
	}
	var ok bool
	next.done, ok = advance(m.done, e.lane, e.place)
	if !ok {
		return false, m
	}
	if e.credit {
		next.balance.Amount += e.transfer.Amount
	} else {
		if m.version < e.transfer.Answer.Version || m.balance.Pending == 0 {
			return false, m
		}
		next.balance.Pending--
		next.balance.InFlight -= e.transfer.Amount
	}
	return l.canReachNext(next), next
}

// canReachNext reports whether events alone can lead from m to the next known balance. Credits only increase
// the amount, and acknowledgements only decrease what is in flight.
func (l *accountHistory) canReachNext(m accountState) bool {
	i, _ := slices.BinarySearch(l.at, m.version)
	if i == len(l.at) {
		return true
	}
	version, want := l.at[i], l.known[l.at[i]]
	if version == m.version {
		return m.balance == want
	}
	for v := m.version + 1; v <= version; v++ {
		if l.decided[v] {
			return true // a rejected command lies in between, so the versions do not count only events
		}
	}
	return m.balance.Amount <= want.Amount && m.balance.InFlight >= want.InFlight &&
		m.balance.Pending >= want.Pending && m.balance.Pending-want.Pending <= version-m.version
}

// advance counts the event at a position of a lane, and returns false unless that is the lane's next
// position. The counts are encoded as a string, so that states are comparable.
func advance(done string, lane, place int) (string, bool) {
	const width = 4
	counts := []byte(done)
	for len(counts) < (lane+1)*width {
		counts = append(counts, make([]byte, width)...)
	}
	own := counts[lane*width:]
	if binary.BigEndian.Uint32(own) != uint32(place) {
		return done, false
	}
	binary.BigEndian.PutUint32(own, uint32(place)+1)
	return string(counts), true
}
