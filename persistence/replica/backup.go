package replica

import (
	"errors"
	"io"
	"maps"
	"time"

	"writ/persistence/consensus"
)

// keptLogs is how many times its usual bytes a log may take for backups. One that lives but
// gets nowhere must not fill the disk.
const keptLogs = 4

// ErrNotInLog says that an entry was trimmed, or never applied here.
var ErrNotInLog = errors.New("the log does not have this entry")

// kept is what one backup still has to read.
type kept struct {
	first uint64
	until time.Time
}

// Copy gives a checked copy of the shard file, with the index that it stands for. The
// replica must have a store.
func (r *Replica) Copy() (file io.ReadCloser, index uint64, size int64, err error) {
	head, file, err := r.copies.open()
	return file, head.Index, head.Size, err
}

// Entries gives applied entries from first on: up to last, or about so many bytes. The
// replica must have a store.
func (r *Replica) Entries(first, last uint64, bytes int) ([]consensus.Entry, error) {
	last = min(last, r.Store().Meta().GetIndex())
	if first > last {
		return nil, ErrNotInLog
	}
	entries, err := r.log.read(first, last+1, bytes)
	if _, missing := quarantined(err); missing {
		return nil, ErrNotInLog
	}
	return entries, err
}

// KeepLog keeps the entries from first on for a time, in place of what the holder has asked
// for before; 0 keeps none.
func (r *Replica) KeepLog(holder string, first uint64, life time.Duration) {
	if state, _ := r.currentState(); state == Serving {
		r.log.keep(holder, first, life)
	}
}

// RenewLog extends what KeepLog has asked for, here or in the shard's parent.
func (r *Replica) RenewLog(holder string, life time.Duration) {
	if state, _ := r.currentState(); state == Serving {
		r.log.mu.Lock()
		defer r.log.mu.Unlock()
		if k, ok := r.log.kept[holder]; ok {
			r.log.kept[holder] = kept{k.first, time.Now().Add(life)}
		}
	}
}

// keptForChild is what a new child keeps from its first entry on: the backups that follow this
// log will follow the child's, but have not heard of it yet.
func (l *groupLog) keptForChild(first uint64) map[string]kept {
	l.mu.Lock()
	defer l.mu.Unlock()
	inherited := map[string]kept{}
	for holder, k := range l.kept {
		inherited[holder] = kept{first, k.until}
	}
	return inherited
}

func (l *groupLog) keep(holder string, first uint64, life time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.kept == nil {
		l.kept = map[string]kept{}
	}
	now := time.Now()
	l.kept[holder] = kept{first, now.Add(life)}
	maps.DeleteFunc(l.kept, func(_ string, k kept) bool { return k.first == 0 || now.After(k.until) })
}

// firstKept lowers an index to what backups need. The caller holds mu.
func (l *groupLog) firstKept(index uint64) uint64 {
	for _, k := range l.kept {
		if time.Now().Before(k.until) && k.first >= l.first && k.first >= l.sizes.before(keptLogs*l.limit) {
			index = min(index, k.first)
		}
	}
	return index
}
