package machine

import (
	"bytes"
	"math"
	"slices"
	"strings"

	"writ/persistence/internal/codec"
	"writ/persistence/internal/logentry"
	recordv1 "writ/proto/writ/record/v1"
)

// A kind's key horizon is a point in time: the idempotency keys of commands that were accepted up to then may
// have expired. Each kind has its own horizon, so that one kind's short window does not make the commands of
// other kinds look expired.

const (
	// maxAllowance limits the margin, in nanoseconds, that raiseHorizon adds to an idempotency key's
	// acceptance time. The margin is also limited to a quarter of the key's lifetime. It allows for a client
	// whose clock is ahead. Without the margin, a cancelled command from that client could look newer than
	// the key horizon. It would then be executed if it arrived after the key that Cancel stored had expired.
	maxAllowance = 60e9
	// timerCommands begins the command type that is stored with the idempotency key of a timer's command.
	// Such keys do not advance a key horizon, because no client can retry their commands.
	timerCommands = "timer "
)

func isTimerKey(key *logentry.Key) bool {
	return bytes.HasPrefix(key.CommandType, []byte(timerCommands))
}

// raiseHorizon records the acceptance time of a new idempotency key, so that the key horizon of the entity's
// kind advances to that time when the key expires. It must be called before the key is stored.
func (sm *Machine) raiseHorizon(key *logentry.Key, undated bool) {
	if !sm.Rules().tracksHorizons() {
		return
	}
	if len(sm.Header.KeyHorizons) == 0 {
		sm.Header.KeyHorizons = append(sm.Header.KeyHorizons, sm.sharedHorizon())
	}
	if isTimerKey(key) {
		return
	}
	allowance := min(maxAllowance, max(0, key.ExpiresAt-sm.Header.LogTime)/4)
	at := min(key.AcceptedAt, math.MaxInt64-allowance) + allowance
	h := sm.horizonOfPlan(undated)
	if i, found := slices.BinarySearch(h.Generations, sm.plan.generation); found {
		h.Latest[i] = max(h.Latest[i], at)
	} else {
		h.Generations, h.Latest = slices.Insert(h.Generations, i, sm.plan.generation), slices.Insert(h.Latest, i, at)
	}
}

// horizonOfPlan returns the key horizon for the kind of the entity whose commit is being applied (sm.plan). It
// adds a horizon to the shard's header if there is none. Commands without issued_at ("undated") have a
// separate one.
func (sm *Machine) horizonOfPlan(undated bool) *recordv1.KeyHorizon {
	_, rest, _ := codec.CutPart(sm.plan.key) // cannot fail, because planEntity has built the key
	kind, _, _ := codec.CutPart(rest)
	kind = strings.ToValidUTF8(kind, "?") // the header is a protobuf, whose strings must be valid UTF-8
	for _, h := range sm.Header.KeyHorizons {
		if h.Kind == kind && h.Undated == undated {
			return h
		}
	}
	h := &recordv1.KeyHorizon{Kind: strings.Clone(kind), Undated: undated}
	sm.Header.KeyHorizons = append(sm.Header.KeyHorizons, h)
	return h
}

// advanceHorizons updates the key horizons when key generations expire, up to and including the given one.
// Each kind's horizon moves to the latest acceptance time of that kind's keys in those generations.
func (sm *Machine) advanceHorizons(through uint64) {
	for _, h := range sm.Header.KeyHorizons {
		n := 0
		for ; n < len(h.Generations) && h.Generations[n] <= through; n++ {
			h.Forgotten = max(h.Forgotten, h.Latest[n])
		}
		h.Generations, h.Latest = slices.Delete(h.Generations, 0, n), slices.Delete(h.Latest, 0, n)
	}
}
