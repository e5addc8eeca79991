package replica

import (
	"context"
	"errors"
	"io"
	"time"

	"writ/persistence/consensus"
	"writ/persistence/replica/internal/raftlog"
)

// ErrNotInLog means that a requested entry was trimmed from the log, or has not been applied on this replica.
var ErrNotInLog = errors.New("the log does not have this entry")

// Copy returns a verified copy of the shard file. Call it only if [Replica.Store] is not nil.
func (r *Replica) Copy(ctx context.Context) (BackupCopy, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(r.ctx, cancel)()
	header, sent, err := r.snapshotFiles.open(ctx)
	if err != nil {
		return BackupCopy{}, err
	}
	sent.unpin(backupPin)
	sent.forBackup = true
	return BackupCopy{ReadCloser: sent, Index: header.Index, Size: header.Size, Took: sent.copied.took}, nil
}

// BackupCopy is an open copy of a shard file.
type BackupCopy struct {
	io.ReadCloser
	// Index is that of the last log entry that the copy includes.
	Index uint64
	Size  int64
	// Took is the time of copying, with its pauses but without the wait for its turn.
	Took time.Duration
}

// Entries returns the applied log entries with indexes from first to last, inclusive. It stops early once
// their total size is about the given number of bytes. Call it only if [Replica.Store] is not nil.
func (r *Replica) Entries(first, last uint64, bytes int) ([]consensus.Entry, error) {
	last = min(last, r.Store().Meta().GetIndex())
	if first > last {
		return nil, ErrNotInLog
	}
	entries, err := r.log.Read(first, last+1, bytes)
	if _, missing := raftlog.QuarantineReason(err); missing {
		return nil, ErrNotInLog
	}
	return entries, err
}

// KeepLog protects the log entries at or after the given index from trimming, for the given duration. The
// holder is the name of the backup that needs them. Each call replaces that holder's previous request, and an
// index of 0 cancels it.
func (r *Replica) KeepLog(holder string, first uint64, life time.Duration) {
	r.ifServing(func(r *Replica) { r.log.Keep(holder, first, life) })
}

// RenewLog extends a backup's [Replica.KeepLog] request, so that it lasts for the given duration from now.
// This also works for a request that the shard has inherited from its parent in a split.
func (r *Replica) RenewLog(holder string, life time.Duration) {
	if state, _ := r.currentState(); state == Serving {
		r.log.Renew(holder, life)
	}
}
