package auth

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
	"unicode/utf8"

	"google.golang.org/grpc/metadata"

	"writ/base/model"
	"writ/base/rpc"
	"writ/base/textutil"
	"writ/internal/api/oidc"
)

// Credentials turn a bearer token into an identity. They are safe for concurrent use.
type Credentials struct {
	// Clock is the node's trusted time, by which tokens expire. The default is time.Now. Set it before the first
	// call.
	Clock func() time.Time

	anybody   Identity               // the identity of all callers while no token table is loaded
	policy    atomic.Pointer[policy] // nil while no token table is loaded
	changing  sync.Mutex             // held to replace the policy
	verdicts  verdictCache
	newTokens pacer
	// otherTenantSeen is set once a caller has named a tenant other than the default while no token table is
	// loaded. [Credentials.Shared] then assumes that there are several tenants.
	otherTenantSeen atomic.Bool
}

const (
	// HashPrefix marks a key of the token table's JSON object as a token's SHA-256 in hex, rather than the
	// token itself.
	HashPrefix = "sha256:"
	// minTokenLength is the fewest characters of a token in a node's file.
	minTokenLength = 16
)

type tokenTable struct {
	// byHash is keyed by each token's SHA-256, so that the timing of a lookup reveals nothing about the
	// tokens.
	byHash map[[sha256.Size]byte]Identity
	hash   [sha256.Size]byte // covers the tokens and what they allow; nodes use it to compare their tables
	limits limitTable
}

// OpenCredentials returns credentials that give every caller all permissions until a token table is loaded.
// They are meant for development or a trusted network.
func OpenCredentials() *Credentials {
	return &Credentials{anybody: Identity{Name: "anybody", Tenant: DefaultTenant, own: DefaultTenant, Permissions: adminPermissions(), Tenants: []string{allTenants}}}
}

// ParseCredentials returns credentials with a token table. See [Credentials.Use] for its format.
func ParseCredentials(data []byte) (*Credentials, error) {
	c := new(Credentials)
	if err := c.Use(data); err != nil {
		return nil, err
	}
	return c, nil
}

// Use replaces the token table. The table is a JSON object whose names are tokens or their hashes:
//
//	{"token-a": "tenant-a", "token-o": {"name": "on-call", "tenant": "tenant-a", "may": ["lanes"]}}
//
// After an error the previous table stays in use, so that a typo cannot lock everybody out. Errors never
// quote a token.
func (c *Credentials) Use(data []byte) error { return c.use(data, 0) }

// UseFile is [Credentials.Use] for a table that an operator has written. It also refuses a token that is short enough
// to be guessed.
func (c *Credentials) UseFile(data []byte) error { return c.use(data, minTokenLength) }

func (c *Credentials) use(data []byte, minLength int) error {
	data, err := textutil.JSONObject(data)
	if err != nil {
		return fmt.Errorf("%w; for example: {\"token\": \"tenant\"}", err)
	}
	dec := json.NewDecoder(bytes.NewReader(data))
	if _, err := dec.Token(); err != nil { // skip the opening brace
		return err
	}
	table := &tokenTable{byHash: map[[sha256.Size]byte]Identity{}, limits: limitTable{}}
	for dec.More() {
		if err := table.add(dec, minLength); err != nil {
			return fmt.Errorf("entry %d: %w", len(table.byHash)+1, err)
		}
	}
	if len(table.byHash) == 0 {
		return errors.New("it holds no token")
	}
	table.summarize()
	c.changing.Lock()
	defer c.changing.Unlock()
	var issuers issuerTable
	if old := c.policy.Load(); old != nil {
		issuers = old.issuers
	}
	c.publish(table, issuers)
	return nil
}

// summarize computes the hash from the table's entries. An optional setting, such as the expiry, is included
// only if the table uses it, so that a new setting does not change the hash during an upgrade.
func (t *tokenTable) summarize() {
	lines := t.limits.lines()
	for hash, id := range t.byHash {
		line := fmt.Sprintf("%x %s", hash, id.access())
		if !id.expires.IsZero() {
			line += " " + id.expires.UTC().Format(time.RFC3339Nano)
		}
		lines = append(lines, line)
	}
	slices.Sort(lines)
	t.hash = sha256.Sum256([]byte(strings.Join(lines, "\n")))
}

// hashOf returns a token's SHA-256, given a key of the token table's JSON object. The key is either the token
// itself, or HashPrefix followed by the hash.
func hashOf(name string) (hash [sha256.Size]byte, err error) {
	hash = sha256.Sum256([]byte(name))
	if len(name) >= len(HashPrefix) && strings.EqualFold(name[:len(HashPrefix)], HashPrefix) {
		sum, err := hex.DecodeString(name[len(HashPrefix):])
		if err != nil || len(sum) != sha256.Size {
			return hash, fmt.Errorf("%q must be followed by the token's SHA-256, as 64 hex digits", HashPrefix)
		}
		hash = [sha256.Size]byte(sum)
	}
	switch {
	// Refuse the hash of an empty text, which results from hashing an unset shell variable.
	case hash == sha256.Sum256(nil), hash == sha256.Sum256([]byte("\n")):
		return hash, errors.New("the token is empty")
	// Refuse a token with surrounding white space, because no caller could send it in a header.
	case strings.TrimSpace(name) != name:
		return hash, errors.New("the token begins or ends with a space: remove it")
	}
	return hash, nil
}

func (t *tokenTable) add(dec *json.Decoder, minLength int) error {
	var value json.RawMessage
	name, err := dec.Token()
	if err != nil || dec.Decode(&value) != nil {
		return errors.New("not JSON")
	}
	token, _ := name.(string)
	hash, err := hashOf(token)
	if err != nil {
		return err
	}
	id, limits, err := parseIdentity(value)
	switch _, twice := t.byHash[hash]; {
	case err != nil:
		return err
	case utf8.RuneCountInString(token) < minLength:
		return fmt.Errorf(`the token has fewer than %d characters, so it can be guessed: replace it with one from "writ security token"`, minLength)
	case twice:
		return errors.New("the token is already in an earlier entry")
	case sha256.Sum256([]byte(id.Name)) == hash:
		return errors.New("the name is the token itself, and operators see names: choose another")
	// Name an unnamed entry after its position. A name derived from the token's hash would help to guess a
	// weak token.
	case id.Name == "":
		id.Name = fmt.Sprintf("entry %d (%s)", len(t.byHash)+1, id.Tenant)
	}
	t.byHash[hash] = id
	return t.limits.set(id, limits)
}

// Warnings returns messages about static tokens that have expired, or that disagree with the issuers.
func (c *Credentials) Warnings() (warnings []string) {
	p := c.policy.Load()
	if p == nil {
		return nil
	}
	var expired, ambiguous []string
	for _, id := range p.tokens.byHash {
		if c.expired(id) {
			expired = append(expired, id.Name)
		}
		if slices.ContainsFunc(p.issuers.list, func(from *issuer) bool { return strings.HasPrefix(id.Name, from.name+":") }) {
			ambiguous = append(ambiguous, id.Name)
		}
	}
	warn := func(names []string, text string) {
		if len(names) > 0 {
			warnings = append(warnings, text+": "+rpc.ShortText(strings.Join(slices.Sorted(slices.Values(names)), ", "), 400))
		}
	}
	warn(expired, "tokens have expired; remove them from the token table")
	warn(ambiguous, "the audit log cannot tell these tokens from an issuer's; rename them in the token table")
	// A token table is never refused because of the issuers, since it may revoke a token.
	if err := p.tokens.limits.checkAgainst(p.issuers.limits); err != nil {
		warnings = append(warnings, err.Error()+"; those of the token table apply, and the node will not start like this")
	}
	return warnings
}

// NextExpiry returns when the next valid static token expires, or the zero time if none will.
func (c *Credentials) NextExpiry() (next time.Time) {
	if p := c.policy.Load(); p != nil {
		for _, id := range p.tokens.byHash {
			if !id.expires.IsZero() && !c.expired(id) && (next.IsZero() || id.expires.Before(next)) {
				next = id.expires
			}
		}
	}
	return next
}

func (c *Credentials) expired(id Identity) bool {
	return !id.expires.IsZero() && !c.now().Before(id.expires)
}

func (c *Credentials) now() time.Time {
	if c.Clock == nil {
		return time.Now()
	}
	return c.Clock()
}

// Required reports whether callers need a token.
func (c *Credentials) Required() bool { return c.policy.Load() != nil }

// Tokens returns the number of tokens and a hash of the table. Tables that grant the same access have the
// same hash. Without a table, the hash is nil.
func (c *Credentials) Tokens() (count int, hash []byte) {
	if p := c.policy.Load(); p != nil {
		return len(p.tokens.byHash), p.tokens.hash[:]
	}
	return 0, nil
}

// Authenticate returns the identity of a gRPC call's caller. If the call names a tenant, the identity acts
// for that tenant. The error is a *[model.Error]: one of [Credentials.Bearer] or [Identity.Expect], or DENIED or
// INVALID for a bad tenant.
func (c *Credentials) Authenticate(ctx context.Context) (Identity, error) {
	id, err := c.Bearer(ctx)
	if err != nil {
		return id, err
	}
	named, isNamed, err := tenantIn(ctx, rpc.TenantHeader)
	if err == nil && isNamed {
		id, err = id.InTenant(named)
	}
	if err != nil {
		return Identity{}, err
	}
	expected, _, err := tenantIn(ctx, rpc.ExpectedTenantHeader)
	return id, cmp.Or(err, id.Expect(expected))
}

// tenantIn returns the tenant in the call's header of the given name.
func tenantIn(ctx context.Context, name string) (tenant string, found bool, err error) {
	values := metadata.ValueFromIncomingContext(ctx, name)
	if len(values) == 0 {
		return "", false, nil
	}
	tenant, err = url.PathUnescape(values[0])
	if err != nil || len(values) > 1 || rpc.IsFolded(values[0]) {
		return "", true, model.Errorf(model.Invalid, "send one %s header, with %%, commas and non-ASCII characters escaped as in a URL", name)
	}
	return tenant, true, nil
}

// Bearer returns the identity of the token in a gRPC call, without regard to the tenant that the call names.
// The error is UNAUTHENTICATED for a bad token. For an issuer's token, it can also be DENIED if no rule matches, or
// NOT_EXECUTED while its key is not known yet.
//
// An issuer's token that is new to this node can make Bearer wait briefly, but not after ctx has ended. Asking again
// is cheap, and reflects the token's expiry and the current rules and keys.
func (c *Credentials) Bearer(ctx context.Context) (Identity, error) {
	p := c.policy.Load()
	if p == nil {
		return c.anybody, nil
	}
	values := metadata.ValueFromIncomingContext(ctx, "authorization")
	if len(values) == 0 {
		return Identity{}, model.Errorf(model.Unauthenticated,
			"this cluster requires a token: send the metadata \"authorization: Bearer TOKEN\"")
	}
	if len(values) > 1 {
		return Identity{}, model.Errorf(model.Unauthenticated, "send one authorization header, not %d", len(values))
	}
	scheme, token, _ := strings.Cut(values[0], " ")
	if !strings.EqualFold(scheme, "bearer") {
		return Identity{}, model.Errorf(model.Unauthenticated,
			"the authorization must read \"Bearer TOKEN\"; other schemes are not supported")
	}
	return c.lookUp(ctx, p, strings.TrimSpace(token))
}

// Peek is like [Credentials.Bearer], but never waits.
func (c *Credentials) Peek(ctx context.Context) (Identity, error) {
	ctx, cancel := context.WithCancel(ctx)
	cancel()
	return c.Bearer(ctx)
}

func (c *Credentials) lookUp(ctx context.Context, p *policy, token string) (Identity, error) {
	signed := len(p.issuers.list) > 0 && oidc.HasTokenForm(token)
	var earlier *verdict
	if signed {
		earlier = c.verdicts.get(token)
	}
	// A verdict under this policy implies that its token table lacks the token.
	if earlier != nil && earlier.version == p.version {
		return earlier.at(c.now())
	}
	id, ok := p.tokens.byHash[sha256.Sum256([]byte(token))]
	if !ok && signed {
		return c.identify(ctx, p, token, earlier)
	}
	if !ok {
		return Identity{}, model.Errorf(model.Unauthenticated,
			"the token is not recognized: check it, or have it added to the token table of every node")
	}
	if c.expired(id) {
		return Identity{}, model.Errorf(model.Unauthenticated, "the token %q expired at %s: ask an operator for a new one", id.Name, id.expires.UTC().Format(time.RFC3339))
	}
	id.version = p.version
	return id, nil
}

// Current reports whether an identity is certainly still valid: it has not expired, and neither the token table nor the
// issuers or their keys have changed since the caller was authenticated.
func (c *Credentials) Current(id Identity) bool {
	p := c.policy.Load()
	return p == nil || id.version == p.version && !c.expired(id)
}

// AwaitLoss blocks until the caller's token expires, is removed or loses the given permission. It then
// returns the UNAUTHENTICATED or DENIED error that a new call would get. It returns nil if the context ends
// first.
func (c *Credentials) AwaitLoss(ctx context.Context, permission Permission) error {
	for {
		p := c.policy.Load()
		id, err := c.Authenticate(ctx)
		if err != nil && model.ReasonOf(err) == model.NotExecuted && ctx.Err() != nil {
			return nil // the context has ended before the token was checked
		}
		if err = cmp.Or(err, id.require(permission)); err != nil {
			return err
		}
		var expiry <-chan time.Time
		if !id.expires.IsZero() {
			expiry = time.After(min(id.expires.Sub(c.now()), time.Minute)) // the time may jump meanwhile
		}
		select {
		case <-ctx.Done():
			return nil
		case <-expiry:
		case <-p.replaced:
		}
	}
}
