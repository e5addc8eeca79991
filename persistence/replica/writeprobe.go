package replica

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"writ/base/syncutil"
	"writ/base/system"
	"writ/persistence"
)

const (
	writeProbeFile  = "probe" + persistence.TempSuffix
	writeProbeBytes = 1 << 20
	// writeProbeInterval is the pause between two probes, and the time after which one counts as failed.
	writeProbeInterval = 5 * time.Second
)

var errProbeUnanswered = errors.New("the disk does not answer")

// writeProbe finds out whether the disk of the shard files could take a new replica. It is safe for concurrent use.
type writeProbe struct {
	began  atomic.Pointer[time.Time] // of the probe that is running, or nil
	latest atomic.Pointer[error]     // nil while there is no reason to probe
}

func (p *writeProbe) run(try func() error) {
	began := time.Now()
	p.began.Store(&began)
	err := try()
	if time.Since(began) > writeProbeInterval {
		err = errProbeUnanswered
	}
	p.latest.Store(&err)
	p.began.Store(nil)
}

func (p *writeProbe) result() (probed bool, err error) {
	if began := p.began.Load(); began != nil && time.Since(*began) > writeProbeInterval {
		return true, errProbeUnanswered
	}
	if latest := p.latest.Load(); latest != nil {
		return true, *latest
	}
	return false, nil
}

// WriteProbe returns why no new shard file can be written. The disk is probed only while a replica is down, and then
// until it works.
func (h *Host) WriteProbe() (probed bool, err error) { return h.writeProbe.result() }

func (h *Host) runWriteProbes() {
	for syncutil.Sleep(h.ctx, writeProbeInterval) {
		_, failed := h.writeProbe.result()
		if failed != nil || slices.ContainsFunc(h.Replicas(), func(r *Replica) bool { return r.failures.isDown() }) {
			h.writeProbe.run(func() error { return writeAndReadBack(h.shardDir()) })
		} else {
			h.writeProbe.latest.Store(nil)
		}
	}
}

// writeAndReadBack makes a new file durable, reads it from the disk, and removes it.
func writeAndReadBack(dir string) (err error) {
	path := filepath.Join(dir, writeProbeFile)
	f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.Close(), system.Remove(path)) }()
	content := make([]byte, writeProbeBytes)
	var seed [32]byte
	copy(seed[:], time.Now().String())
	_, _ = rand.NewChaCha8(seed).Read(content) // a volume could store zeros or repeated data without any space
	if _, err := f.WriteAt(content, 0); err != nil {
		return err
	}
	if err := system.SyncAndEvict(f); err != nil {
		return err
	}
	if err := system.SyncDir(dir); err != nil {
		return err
	}
	stored := make([]byte, len(content))
	if _, err := f.ReadAt(stored, 0); err != nil {
		return err
	}
	if !bytes.Equal(stored, content) {
		return errors.New("the disk returns other data than was written")
	}
	return nil
}
