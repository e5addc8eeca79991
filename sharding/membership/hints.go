package membership

import (
	"encoding/binary"
	"errors"
	"maps"
	"slices"
	"strconv"
	"sync"
	"unicode/utf8"

	"github.com/hashicorp/memberlist"
)

// LeaderHint says which node leads a shard, and may be out of date. The hint with the higher (epoch, term) is
// the newer one.
type LeaderHint struct {
	Shard       uint32
	Epoch, Term uint64
	Node        string
}

// These limits bound the values in leader hints, and the number of hints. Real epochs and terms never approach
// maxHintNumber. Without that limit, a corrupt hint with a huge term would count as the newest forever.
const (
	maxHintShard  = 1<<20 - 1
	maxHintNumber = 1<<48 - 1
	maxHints      = 1 << 16
)

func (h LeaderHint) valid() bool {
	return h.Shard <= maxHintShard && h.Epoch <= maxHintNumber && h.Term > 0 && h.Term <= maxHintNumber &&
		h.Node != "" && len(h.Node) <= maxNameBytes && utf8.ValidString(h.Node)
}

func (h LeaderHint) newer(than LeaderHint) bool {
	if h.Epoch != than.Epoch {
		return h.Epoch > than.Epoch
	}
	return h.Term > than.Term
}

// hints holds the newest hint of every shard. It is safe for concurrent use.
type hints struct {
	mu     sync.Mutex
	newest map[uint32]LeaderHint
	ended  func(shard uint32) bool // reports whether a shard has split; may be nil
}

// RetireHints forgets the leader hints of the shards for which the given function returns true, and ignores
// later hints for those shards. It is meant for shards that have split, whose last leader would otherwise
// repeat its hint forever.
func (g *Gossip) RetireHints(ended func(shard uint32) bool) {
	t := g.hints
	t.mu.Lock()
	defer t.mu.Unlock()
	t.ended = ended
	maps.DeleteFunc(t.newest, func(shard uint32, _ LeaderHint) bool { return ended(shard) })
}

// merge stores a hint if it is valid and newer than the known one, and reports whether it did.
func (t *hints) merge(h LeaderHint) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	old, known := t.newest[h.Shard]
	if !h.valid() || (known && !h.newer(old)) || (!known && (len(t.newest) >= maxHints || t.ended != nil && t.ended(h.Shard))) {
		return false
	}
	if t.newest == nil {
		t.newest = map[uint32]LeaderHint{}
	}
	t.newest[h.Shard] = h
	return true
}

func (t *hints) get(shard uint32) (LeaderHint, bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	h, ok := t.newest[shard]
	return h, ok
}

func (t *hints) all() []LeaderHint {
	t.mu.Lock()
	defer t.mu.Unlock()
	list := make([]LeaderHint, 0, len(t.newest))
	for _, shard := range slices.Sorted(maps.Keys(t.newest)) {
		list = append(list, t.newest[shard])
	}
	return list
}

// encodeHints encodes the cluster id, followed by the hints.
func encodeHints(clusterID string, list ...LeaderHint) []byte {
	b := appendText(nil, clusterID)
	for _, h := range list {
		b = binary.AppendUvarint(b, uint64(h.Shard))
		b = binary.AppendUvarint(b, h.Epoch)
		b = binary.AppendUvarint(b, h.Term)
		b = appendText(b, h.Node)
	}
	return b
}

var errMalformed = errors.New("malformed message")

// decodeHints decodes a message of hints. If one hint is invalid, it rejects the whole message.
func decodeHints(b []byte) (clusterID string, list []LeaderHint, err error) {
	r := reader{b: b}
	clusterID = r.text()
	for len(r.b) > 0 && !r.bad {
		shard := r.number()
		h := LeaderHint{Shard: uint32(min(shard, maxHintShard+1)), Epoch: r.number(), Term: r.number(), Node: r.text()}
		if !h.valid() || len(list) == maxHints {
			return "", nil, errMalformed
		}
		list = append(list, h)
	}
	if r.bad {
		return "", nil, errMalformed
	}
	return clusterID, list, nil
}

func appendText(b []byte, s string) []byte {
	return append(binary.AppendUvarint(b, uint64(len(s))), s...)
}

// reader decodes a message. After the first error, it sets r.bad and returns zero values.
type reader struct {
	b   []byte
	bad bool
}

func (r *reader) number() uint64 {
	n, size := binary.Uvarint(r.b)
	if size <= 0 {
		r.b, r.bad = nil, true
		return 0
	}
	r.b = r.b[size:]
	return n
}

func (r *reader) text() string {
	n := r.number()
	if n > uint64(len(r.b)) {
		r.b, r.bad = nil, true
		return ""
	}
	s := string(r.b[:n])
	r.b = r.b[n:]
	return s
}

// hintBroadcast is a hint in the broadcast queue. A newer hint for the same shard replaces it.
type hintBroadcast struct {
	shard   uint32
	message []byte
}

func (b *hintBroadcast) Name() string    { return strconv.FormatUint(uint64(b.shard), 10) }
func (b *hintBroadcast) Message() []byte { return b.message }
func (b *hintBroadcast) Finished()       {}

func (b *hintBroadcast) Invalidates(other memberlist.Broadcast) bool {
	o, ok := other.(*hintBroadcast)
	return ok && o.shard == b.shard
}
