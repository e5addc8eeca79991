package auth

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"writ/internal/api/oidc"
)

// sweepInterval is the time between two removals of outdated tokens from the caches.
const sweepInterval = time.Minute

// IssuerOptions are the surroundings of the issuers file. All fields must be set.
type IssuerOptions struct {
	// Dir is where relative paths in the file start.
	Dir string
	// KeyDir keeps each issuer's last good keys across restarts.
	KeyDir string
	Logger *slog.Logger
}

// UseIssuers replaces the issuers whose tokens are accepted besides those of the token table. The file is a JSON list:
//
//	[{"name": "corp", "issuer": "https://login.example.com", "audience": "writ",
//	  "rules": [{"when": {"groups": "sre"}, "tenant": "ops", "may": ["operate"]}]}]
//
// After an error the previous issuers stay in use. [Credentials.RefreshKeys] fetches their keys. A flaw in another
// file is no error, because it must not keep a rule from being removed: see [Credentials.CheckIssuerFiles].
func (c *Credentials) UseIssuers(data []byte, options IssuerOptions) error {
	issuers, err := parseIssuers(data, options.Dir)
	if err != nil {
		return err
	}
	c.changing.Lock()
	defer c.changing.Unlock()
	old := c.policy.Load()
	if old == nil {
		return errNoTokenTable
	}
	if err := old.tokens.limits.checkAgainst(issuers.limits); err != nil && old.tokens.limits.checkAgainst(old.issuers.limits) == nil {
		return err
	}
	for _, from := range issuers.list {
		if earlier := old.issuers.find(from.source.Issuer); earlier != nil && earlier.name == from.name && earlier.source == from.source {
			from.keys = earlier.keys
			continue
		}
		from.keys = oidc.NewKeySet(oidc.Config{
			Source: from.source, File: from.keyFile(options.KeyDir), Clock: c.now, Changed: c.keysChanged,
			Logger: options.Logger.With(slog.String("issuer", from.name)),
		})
	}
	c.publish(old.tokens, issuers)
	return nil
}

// CheckIssuerFiles returns an error if the "ca_file" or "token_file" of an issuer cannot be used.
func (c *Credentials) CheckIssuerFiles() error {
	for i, from := range c.policy.Load().issuers.list {
		if err := from.source.CheckFiles(); err != nil {
			return fmt.Errorf("issuer %d: %w", i+1, err)
		}
	}
	return nil
}

func (from *issuer) keyFile(dir string) string { return filepath.Join(dir, from.name+".json") }

// keysChanged has all tokens checked again, because the key of some may have been withdrawn.
func (c *Credentials) keysChanged() {
	c.changing.Lock()
	defer c.changing.Unlock()
	p := c.policy.Load()
	c.publish(p.tokens, p.issuers)
}

// RefreshKeys keeps the keys of the issuers fresh until ctx ends. It also frees the memory of expired tokens, and
// deletes from keyDir the keys of issuers that were removed. It needs a token table.
func (c *Credentials) RefreshKeys(ctx context.Context, keyDir string) {
	running := map[*oidc.KeySet]func(){}
	defer func() {
		for _, stop := range running {
			stop()
		}
	}()
	sweep := time.NewTicker(sweepInterval)
	defer sweep.Stop()
	for {
		p := c.policy.Load()
		for keys, stop := range running {
			if !slices.ContainsFunc(p.issuers.list, func(from *issuer) bool { return from.keys == keys }) {
				stop()
				delete(running, keys)
			}
		}
		p.issuers.removeOtherKeys(keyDir)
		for _, from := range p.issuers.list {
			if running[from.keys] == nil {
				running[from.keys] = start(ctx, from.keys.Run)
			}
		}
		select {
		case <-ctx.Done():
			return
		case <-p.replaced:
		case <-sweep.C:
			c.verdicts.sweep(c.now())
		}
	}
}

// start runs a function in the background, and returns one that ends it and waits for it.
func start(ctx context.Context, run func(context.Context)) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	done := make(chan struct{})
	go func() {
		defer close(done)
		run(ctx)
	}()
	return func() {
		cancel()
		<-done
	}
}

// removeOtherKeys deletes the saved keys of issuers that are not in the table. After an error, the next call tries again.
func (t issuerTable) removeOtherKeys(dir string) {
	files, _ := os.ReadDir(dir)
	for _, file := range files {
		path := filepath.Join(dir, file.Name())
		if filepath.Ext(path) == ".json" && !slices.ContainsFunc(t.list, func(from *issuer) bool { return from.keyFile(dir) == path }) {
			_ = os.Remove(path)
		}
	}
}

// IssuerStatus describes an issuer and its keys.
type IssuerStatus struct {
	Name, URL, Audience string
	Rules               int
	oidc.Status
}

// Issuers describes the issuers, and returns a hash that is equal for files that grant the same access. Without
// issuers, the hash is nil.
func (c *Credentials) Issuers() (issuers []IssuerStatus, hash []byte) {
	p := c.policy.Load()
	if p == nil {
		return nil, nil
	}
	for _, from := range p.issuers.list {
		issuers = append(issuers, IssuerStatus{
			Name: from.name, URL: from.source.Issuer, Audience: strings.Join(from.audiences, ","),
			Rules: len(from.rules), Status: from.keys.Status(),
		})
	}
	return issuers, p.issuers.hash
}
