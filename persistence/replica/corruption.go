package replica

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/cockroachdb/pebble/v2"

	"writ/persistence"
	"writ/sharding"
)

// LogCorruptionError reports that a node has lost its record of its votes and
// acknowledged entries, because its shared log or its replica of the meta group
// is damaged. The node must never vote again under its incarnation. Possibly
// transient failures (permissions, a full or failing disk, another process, a
// newer binary) are not reported this way, because the data may be intact.
type LogCorruptionError struct {
	Reason string
	// InUse is set if the log store was open when the damage was found. Its
	// goroutines may then keep writing to its directory until the process
	// exits.
	InUse bool
}

func (l *LogCorruptionError) Error() string {
	return "this node has lost its Raft state (its votes and acknowledged entries): " + l.Reason
}

// errDamaged marks damage that pebble does not mark.
var errDamaged = errors.New("damaged")

// panicked is a panic that was caught in pebble or a core, which panic on
// invalid data.
type panicked struct{ cause any }

func (p *panicked) Error() string { return fmt.Sprintf("panic: %v", p.cause) }

// Unwrap returns the cause.
func (p *panicked) Unwrap() error {
	err, _ := p.cause.(error)
	return err
}

// corrupt reports whether an error of the log store means that it read
// something other than what was written. If in doubt it returns false, because
// mistaking a healthy log for a damaged one costs a replica of every shard.
func corrupt(err error) bool {
	if _, transient := errors.AsType[syscall.Errno](err); transient || errors.Is(err, os.ErrNotExist) {
		return false // the system cannot read it now, or the directory was moved away
	}
	return pebble.IsCorruptionError(err) || errors.Is(err, errDamaged) || errors.Is(err, errEntry)
}

// damaged is like corrupt, for errors from opening the log and the meta group
// in an existing directory. There, a missing file, a missing manifest and a
// panic in the libraries also count as damage.
func damaged(err error) bool {
	if err == nil || errors.Is(err, errLocked) || isNewer(err) {
		return false
	}
	if errors.Is(err, os.ErrNotExist) {
		return true
	}
	if _, transient := errors.AsType[syscall.Errno](err); transient {
		return false
	}
	_, odd := quarantined(err)
	_, panicked := errors.AsType[*panicked](err)
	return odd || panicked || corrupt(err) || errors.Is(err, pebble.ErrDBNotPristine) ||
		strings.Contains(err.Error(), "object size mismatch") // pebble has no name for a table that is cut off
}

// asLogCorruption converts an error of the log or the meta group to a
// *LogCorruptionError if it indicates corruption, and otherwise returns it
// unchanged.
func asLogCorruption(err error) error {
	if _, known := errors.AsType[*LogCorruptionError](err); known || !damaged(err) {
		return err
	}
	return &LogCorruptionError{Reason: strings.ReplaceAll(err.Error(), "\n", "; "), InUse: errors.Is(err, errEnded)}
}

// openLog opens the shared log and checks that it belongs to this node and is
// not truncated. After a *LogCorruptionError the host keeps running, with its
// replicas quarantined.
func (h *Host) openLog() error {
	dir := filepath.Join(h.config.Dir, logDir)
	log, err := openNodeLog(dir, h.config.fs, h.logger)
	if err != nil {
		return asLogCorruption(err)
	}
	err = aside(func() error {
		claim, err := h.checkOwner(log, dir)
		if err != nil {
			return err
		}
		if err := h.finishDrops(log); err != nil {
			return err
		}
		if err := h.checkEnd(log); err != nil {
			return err
		}
		claim()
		return h.rollbackDetector.load(h, log)
	})
	if failure := log.failure.Load(); failure != nil {
		err = fmt.Errorf("%w (%w)", *failure, errEnded)
	}
	if err = asLogCorruption(err); err != nil {
		return errors.Join(err, log.close())
	}
	h.log = log
	return nil
}

// checkEnd looks for shard files that are ahead of the log, before any replica
// votes. Such a file shows that the log has lost its end, either by a
// truncation that pebble mistakes for a torn write or because it is an older
// copy. The lost entries may have belonged to any group, including the meta
// group. Damaged files are ignored here; they are detected when their replica
// is opened.
func (h *Host) checkEnd(log *nodeLog) error {
	dir := filepath.Join(h.config.Dir, shardsDir)
	entries, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	for _, entry := range entries {
		var key groupKey
		name := entry.Name()
		if _, err := fmt.Sscanf(name, "shard-%d-%d-%d.db", &key.shard, &key.epoch, &key.generation); err != nil || filepath.Base(h.shardPath(key)) != name {
			continue
		}
		path := filepath.Join(dir, name)
		head, err := persistence.Peek(path)
		if err != nil || head.GetShard() != key.shard || head.GetEpoch() != key.epoch || head.GetReplicaGeneration() != key.generation {
			continue
		}
		behind := newGroupLog(log, key).behind(head.GetIndex(), head.GetTerm())
		if behind == "" {
			continue
		}
		if _, err := persistence.Verify(path, persistence.Config{
			ClusterID: h.config.ClusterID, Shard: key.shard, Epoch: key.epoch, Generation: key.generation,
			Range: sharding.Range{First: head.GetRangeFirst(), Last: head.GetRangeLast()},
		}); err == nil {
			return quarantineErrorf("shard file %s is ahead of the log: %s", path, behind)
		}
	}
	return nil
}

// behind describes how the log is behind its replica's file, or returns "".
func (l *groupLog) behind(index, term uint64) string {
	_, last := l.bounds()
	current := l.number(stableTerm)
	switch {
	case l.value(stableBorn) == nil:
		return "the log has no record of this replica"
	case term > current:
		return fmt.Sprintf("the file is of term %d, the stored term is %d: votes are lost", term, current)
	case last < index && !l.installed(index):
		return fmt.Sprintf("the file is at index %d, the log ends at %d", index, last)
	}
	return ""
}

// AwaitLogCorruption waits until the shared log turns out to be damaged while
// it is in use, and returns the *LogCorruptionError. It returns nil when the
// context ends, and for a log that has failed for another reason: a new process
// may find it intact.
func (h *Host) AwaitLogCorruption(ctx context.Context) error {
	if h.log == nil {
		return nil
	}
	select {
	case <-ctx.Done():
	case <-h.log.failed:
		if err := *h.log.failure.Load(); corrupt(err) {
			return &LogCorruptionError{Reason: err.Error(), InUse: true}
		}
	}
	return nil
}
