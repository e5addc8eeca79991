package keys

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"slices"
	"time"

	"writ/base/syncutil"
	"writ/base/textutil"
	"writ/internal/api/auth"
	"writ/internal/api/tlsnet"
	nodev1 "writ/proto/writ/node/v1"
)

// Set holds the certificates, gossip keys and tokens that one node uses. It is safe for concurrent use.
type Set struct {
	Credentials *auth.Credentials
	Secret      *auth.NodeSecret // nil without a gossip key
	Network     *tlsnet.Network  // nil without TLS

	cfg     Config
	log     *slog.Logger
	renewed func(ring [][]byte)
	changed chan struct{} // has capacity 1; signalled when files change

	mu    syncutil.LongMutex // Reload holds it while changed files settle
	files []*files
	ring  [][]byte
	// These are the look-alike tenants and the warnings that were logged last.
	alike, warnings []string
}

// These are the names by which logs and errors refer to each group of files.
const (
	certificates = "certificates"
	gossipKeys   = "gossip keys"
	tokenTable   = "token table"
	issuersFile  = "issuers file"
)

// Open loads the files that cfg names. When a later reload changes the gossip keys or the certificates, it
// calls the callback "renewed" with the current gossip keys. The callback can then replace the connections
// that use the old keys or certificates.
func Open(cfg Config, renewed func(ring [][]byte), log *slog.Logger) (*Set, error) {
	s := &Set{Credentials: auth.OpenCredentials(), cfg: cfg, log: log, renewed: renewed, changed: make(chan struct{}, 1)}
	var errs []error
	add := func(f *files, paths ...string) {
		if paths[0] != "" {
			f.paths = paths
			_, err := f.look()
			s.files, errs = append(s.files, f), append(errs, err)
		}
	}
	if cfg.TLS.Cert != "" {
		s.Network = tlsnet.New(cmp.Or(cfg.TLS.NodeName, DefaultNodeName), cfg.TLS.Optional)
	}
	if cfg.GossipKey != "" {
		errs = append(errs, s.useRing([][]byte{[]byte(cfg.GossipKey)}))
	}
	add(&files{what: certificates, use: func(c [][]byte) error { return s.Network.Use(c[0], c[1], c[2]) }}, cfg.TLS.Cert, cfg.TLS.Key, cfg.TLS.CA)
	add(&files{what: gossipKeys, use: s.useRing}, cfg.GossipKeyFile)
	add(&files{what: tokenTable, use: s.useTokens}, cfg.Tokens)
	if s.Credentials.Required() { // otherwise the token table's error says it all
		add(&files{what: issuersFile, use: s.useIssuers, checkNamed: s.Credentials.CheckIssuerFiles}, cfg.Issuers)
	}
	err := errors.Join(errs...)
	if err == nil {
		s.logNewWarnings()
	}
	return s, err
}

func (s *Set) useRing(contents [][]byte) error {
	ring, err := parseRing(string(contents[0]))
	switch {
	case err != nil:
	case s.ring != nil:
		err = checkStep(s.ring, ring)
	case plainAt(ring) >= 0:
		err = s.cfg.checkPlainGossip()
	}
	if err != nil {
		return err
	}
	s.ring = ring
	if s.Secret == nil {
		s.Secret = new(auth.NodeSecret)
	}
	return s.Secret.Use(ring)
}

func (s *Set) useTokens(contents [][]byte) error {
	if err := s.Credentials.UseFile(contents[0]); err != nil {
		return err
	}
	s.alike, s.warnings = nil, nil // whoever has just edited the table should see all warnings
	return nil
}

func (s *Set) useIssuers(contents [][]byte) error {
	options := auth.IssuerOptions{Dir: filepath.Dir(s.cfg.Issuers), KeyDir: s.cfg.IssuerKeys, Logger: s.log}
	return s.Credentials.UseIssuers(contents[0], options)
}

// risks returns the warnings about the certificates, the token table and the issuers.
func (s *Set) risks() []string {
	issuers, _ := s.Credentials.Issuers()
	return slices.Concat(s.expiring(), s.Credentials.Warnings(), unusableKeys(issuers))
}

// expiring describes the certificates that are due to be replaced. The text changes each day, and is then logged again.
func (s *Set) expiring() (warnings []string) {
	if s.Network == nil {
		return nil
	}
	now := time.Now()
	for i, c := range s.Network.Summary().Chain {
		if now.Before(c.Due()) {
			continue
		}
		whose, fix := "the node's certificate", "renew it"
		if i > 0 {
			whose, fix = "the certificate of the node's CA", "replace the CA"
		}
		when := "has expired at"
		if left := c.End.Sub(now); left > 0 {
			when = "expires within " + textutil.Count(int(left/(24*time.Hour))+1, "day") + ", at"
		}
		warnings = append(warnings, fmt.Sprintf("%s %s %s: %s, see docs/operate/security.md#rotate", whose, when, c.End.UTC().Format(time.RFC3339), fix))
	}
	return warnings
}

// logNewWarnings logs the warnings that did not exist at its last call.
func (s *Set) logNewWarnings() {
	alike, warnings := s.Credentials.LookAlikes(), s.risks()
	if len(alike) > 0 && !slices.Equal(alike, s.alike) {
		s.log.Warn("tenants in the token table look alike, but share no entity: spell them the same if they are one", slog.Any("tenants", alike))
	}
	for _, warning := range warnings {
		if !slices.Contains(s.warnings, warning) {
			s.log.Warn(warning)
		}
	}
	s.alike, s.warnings = alike, warnings
}

// Ring returns the gossip keys, the active one first. A nil key means unencrypted gossip.
func (s *Set) Ring() [][]byte {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.ring
}

// Reload loads the files that have changed, and returns an error for those that cannot be used. It logs each
// such error only once.
func (s *Set) Reload() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	var errs []error
	for _, f := range s.files {
		changed, err := f.look()
		switch {
		case err != nil && changed:
			s.log.Error("a file is in use, but names another that cannot be used", slog.Any("error", err))
		case err != nil && f.problem == nil:
			s.log.Error("a file cannot be used; the node keeps what it had", slog.Any("error", err))
		}
		if changed {
			s.log.Info("read again", slog.String("what", f.what))
		}
		if changed && (f.what == certificates || f.what == gossipKeys) {
			s.renewed(s.ring)
		}
		if changed || (err == nil) != (f.problem == nil) {
			select {
			case s.changed <- struct{}{}:
			default:
			}
		}
		f.problem, errs = err, append(errs, err)
	}
	s.logNewWarnings()
	return errors.Join(errs...)
}

// Describe returns the fingerprints of the certificates, gossip keys and tokens in use, along with any
// warnings and problems.
func (s *Set) Describe() *nodev1.NodeKeys {
	s.mu.Lock()
	defer s.mu.Unlock()
	tokens, hash := s.Credentials.Tokens()
	own := &nodev1.NodeKeys{Tls: off, Tokens: uint32(tokens), TokensHash: hash, Warnings: s.risks()}
	s.describeIssuers(own)
	if s.Network != nil {
		c := s.Network.Summary()
		own.Certificate, own.Issuer, own.Authorities, own.Expires = c.Certificate, c.Issuer, slices.Clone(c.Authorities), c.Expires.Unix()
		own.Tls, own.PlainConnections = required, uint32(s.Network.Plain())
	}
	if s.cfg.TLS.Optional {
		own.Tls = optional
	}
	for _, key := range s.ring {
		name := none
		if key != nil {
			name = tlsnet.Fingerprint(key)
		}
		own.GossipKeys = append(own.GossipKeys, name)
	}
	for _, f := range s.files {
		if f.problem != nil {
			own.Problems = append(own.Problems, f.problem.Error())
		}
	}
	return own
}
