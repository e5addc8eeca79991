package oidc

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"writ/base/system"
	"writ/base/textutil"
)

const (
	// RefreshInterval is the time between two regular fetches of an issuer's keys.
	RefreshInterval = 5 * time.Minute
	// RetryInterval is the time until a failed fetch is repeated, and the least time between two fetches for unknown
	// keys.
	RetryInterval = 30 * time.Second
	// fetchWait is how long after its arrival a token with an unknown key may wait for a fetch.
	fetchWait = 2 * time.Second
)

// Config is what a [KeySet] needs. All fields must be set.
type Config struct {
	Source Source
	// File keeps the last good keys across restarts.
	File  string
	Clock func() time.Time
	// Changed is called after the keys have changed.
	Changed func()
	Logger  *slog.Logger
}

// KeySet holds the current keys of one issuer. It is safe for concurrent use.
type KeySet struct {
	cfg     Config
	wake    chan struct{} // has capacity 1; signalled when wanted is set
	pending atomic.Uint64 // how often Verify has returned ErrKeyPending to a waiting caller

	mu       sync.Mutex
	keys     publicKeys
	record   record
	asOf     time.Time // when the last successful fetch began; zero if the keys come from the file
	problem  error
	fetching bool
	fetched  chan struct{} // closed when the current or next fetch ends
	wanted   bool          // a token has named an unknown key
	demanded time.Time     // when the last fetch for such a token began
}

// record is the content of Config.File.
type record struct {
	Issuer   string          `json:"issuer"`
	Fetched  time.Time       `json:"fetched"`
	Document json.RawMessage `json:"jwks"`
}

// NewKeySet returns a set with the keys that an earlier one has saved, if any. [KeySet.Run] fetches new ones.
func NewKeySet(cfg Config) *KeySet {
	k := &KeySet{cfg: cfg, wake: make(chan struct{}, 1), fetched: make(chan struct{})}
	if err := k.load(); err != nil && !errors.Is(err, fs.ErrNotExist) {
		cfg.Logger.Warn("cannot read the saved keys of an issuer; its tokens must wait for a fetch", slog.Any("error", err))
	}
	return k
}

func (k *KeySet) load() error {
	content, err := textutil.ReadFile(k.cfg.File)
	if err != nil {
		return err
	}
	var saved record
	if err := json.Unmarshal(content, &saved); err != nil || saved.Issuer != k.cfg.Source.Issuer {
		return err
	}
	k.record = saved
	k.keys, err = parseKeys(saved.Document)
	return err
}

func (k *KeySet) save(r record) error {
	content, err := json.Marshal(r)
	if err == nil {
		err = os.MkdirAll(filepath.Dir(k.cfg.File), 0o700)
	}
	if err == nil {
		err = system.WriteFileSynced(k.cfg.File, content, 0o600)
	}
	if err != nil {
		return fmt.Errorf("the keys are in use, but cannot be saved for a restart: %w", err)
	}
	return nil
}

// Source returns where the keys come from.
func (k *KeySet) Source() Source { return k.cfg.Source }

// Status describes a [KeySet].
type Status struct {
	KeyIDs  []string
	Skipped []SkippedKey
	// Fetched is the time of the last successful fetch, or zero.
	Fetched time.Time
	// Problem is why the last refresh has failed, or nil.
	Problem error
	// Pending counts the checks that ended with [ErrKeyPending].
	Pending uint64
}

// Status returns the current state.
func (k *KeySet) Status() Status {
	k.mu.Lock()
	defer k.mu.Unlock()
	return Status{KeyIDs: k.keys.ids(), Skipped: k.keys.skipped, Fetched: k.record.Fetched, Problem: k.problem, Pending: k.pending.Load()}
}

// Verify checks the signature of a token that the node first saw at the given time, by time.Now.
//
// An unknown key makes it ask for a fetch, for which it waits briefly unless ctx has ended. The error is then
// [ErrUnknownKey] if a fetch that began after the token's arrival has succeeded, and otherwise [ErrKeyPending].
func (k *KeySet) Verify(ctx context.Context, t *Token, arrived time.Time) error {
	for {
		k.mu.Lock()
		keys, asOf := k.keys, k.asOf
		k.mu.Unlock()
		err := keys.verify(t)
		unknown := errors.Is(err, ErrUnknownKey)
		if !unknown || asOf.After(arrived) {
			// The issuer may have published the key late, or replaced one that has no id.
			maybeLate := unknown && time.Since(asOf) >= RetryInterval
			maybeReplaced := !unknown && err != nil && t.signed.Signatures[0].Header.KeyID == ""
			if maybeLate || maybeReplaced {
				k.demand(asOf)
			}
			return err
		}
		if !await(ctx, k.demand(asOf), fetchWait-time.Since(arrived)) {
			if ctx.Err() == nil { // otherwise no caller gets this error
				k.pending.Add(1)
			}
			return ErrKeyPending
		}
	}
}

// await reports whether the channel, which may be nil, is closed in time.
func await(ctx context.Context, done <-chan struct{}, limit time.Duration) bool {
	if done == nil || limit <= 0 {
		return false
	}
	select {
	case <-done:
		return true
	case <-ctx.Done():
	case <-time.After(limit):
	}
	return false
}

// demand asks for newer keys than those of the given time. It returns a channel that is closed when it is worth looking
// again, or nil if the fetch must wait for its turn.
func (k *KeySet) demand(asOf time.Time) <-chan struct{} {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.asOf.After(asOf) {
		already := make(chan struct{})
		close(already)
		return already
	}
	if k.fetching {
		return k.fetched
	}
	k.wanted = true
	select {
	case k.wake <- struct{}{}:
	default:
	}
	if time.Since(k.demanded) < RetryInterval {
		return nil
	}
	return k.fetched
}

// Run keeps the keys fresh until ctx ends.
func (k *KeySet) Run(ctx context.Context) {
	for due := time.Now(); k.awaitTurn(ctx, due); {
		began := time.Now()
		due = began.Add(RefreshInterval)
		if err := k.refresh(ctx, began); err != nil {
			due = began.Add(RetryInterval)
		}
	}
}

// awaitTurn waits until a regular fetch is due, or one for an unknown key is allowed. It returns false if ctx ends.
func (k *KeySet) awaitTurn(ctx context.Context, due time.Time) bool {
	for ctx.Err() == nil {
		wait := k.tryBegin(due)
		if wait <= 0 {
			return true
		}
		await(ctx, k.wake, wait)
	}
	return false
}

// tryBegin returns the time until the next fetch. If there is none left, it marks the fetch as begun.
func (k *KeySet) tryBegin(due time.Time) time.Duration {
	k.mu.Lock()
	defer k.mu.Unlock()
	wait := time.Until(due)
	if k.wanted {
		wait = min(wait, RetryInterval-min(time.Since(k.demanded), RetryInterval))
	}
	if wait > 0 {
		return wait
	}
	if k.wanted {
		k.demanded = time.Now()
	}
	k.fetching, k.wanted = true, false
	return 0
}

// refresh fetches the keys once, and records the outcome.
func (k *KeySet) refresh(ctx context.Context, began time.Time) error {
	document, err := k.cfg.Source.fetch(ctx)
	if err == nil {
		err = k.use(document, began)
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	switch {
	case ctx.Err() != nil:
	case err != nil && k.problem == nil:
		k.cfg.Logger.Warn("cannot refresh the keys of an issuer", slog.Any("error", err))
	case err == nil && k.problem != nil:
		k.cfg.Logger.Info("refreshed the keys of an issuer again")
	}
	close(k.fetched)
	k.problem, k.fetching, k.fetched = err, false, make(chan struct{})
	return err
}

// use replaces the keys. It also accepts a set without any, by which the issuer withdraws them all.
func (k *KeySet) use(document []byte, began time.Time) error {
	keys, err := parseKeys(document)
	if err != nil {
		return err
	}
	latest := record{Issuer: k.cfg.Source.Issuer, Fetched: k.cfg.Clock(), Document: document}
	k.mu.Lock()
	changed := !bytes.Equal(document, k.record.Document)
	k.keys, k.record, k.asOf = keys, latest, began
	k.mu.Unlock()
	if changed {
		k.cfg.Changed()
	}
	if err := k.save(latest); err != nil || len(keys.usable) > 0 {
		return err
	}
	return fmt.Errorf("the issuer publishes no usable key: it needs one for signatures, of type EC, Ed25519, or RSA with at least %d bits", minRSABits)
}
