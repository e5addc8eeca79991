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
	"sync/atomic"
	"time"

	"google.golang.org/grpc/metadata"

	"writ/actors/entity"
	"writ/internal/base/grpcerr"
	"writ/internal/base/header"
	"writ/internal/base/util/userjson"
)

// Credentials turn a bearer token into an identity. They are safe for concurrent use.
type Credentials struct {
	// Clock is the node's trusted time, by which tokens expire. The default is time.Now. Set it before the first
	// call.
	Clock func() time.Time

	anybody Identity // the identity of all callers while no token table is loaded
	table   atomic.Pointer[tokenTable]
	// otherTenantSeen is set once a caller has named a tenant other than the default while no token table is
	// loaded. [Credentials.Shared] then assumes that there are several tenants.
	otherTenantSeen atomic.Bool
}

const (
	// HashPrefix marks a key of the token table's JSON object as a token's SHA-256 in hex, rather than the
	// token itself.
	HashPrefix = "sha256:"
	// shortToken is the length below which a token causes a warning.
	shortToken = 16
)

type tokenTable struct {
	// byHash is keyed by each token's SHA-256, so that the timing of a lookup reveals nothing about the
	// tokens.
	byHash   map[[sha256.Size]byte]Identity
	hash     [sha256.Size]byte // covers the tokens and what they allow; nodes use it to compare their tables
	replaced chan struct{}
	limits   map[string]TenantLimits // by tenant; the entry allTenants is the default
	// onlyTenant is the one tenant that all tokens act for, or "" if there are several.
	onlyTenant string
	short      []string // names of tokens that could be guessed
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
func (c *Credentials) Use(data []byte) error {
	data, err := userjson.Object(data)
	if err != nil {
		return fmt.Errorf("%w; for example: {\"token\": \"tenant\"}", err)
	}
	dec := json.NewDecoder(bytes.NewReader(data))
	if _, err := dec.Token(); err != nil { // skip the opening brace
		return err
	}
	table := &tokenTable{byHash: map[[sha256.Size]byte]Identity{}, limits: map[string]TenantLimits{}, replaced: make(chan struct{})}
	for dec.More() {
		if err := table.add(dec); err != nil {
			return fmt.Errorf("entry %d: %w", len(table.byHash)+1, err)
		}
	}
	if len(table.byHash) == 0 {
		return errors.New("it holds no token")
	}
	table.summarize()
	if old := c.table.Swap(table); old != nil {
		close(old.replaced)
	}
	return nil
}

// summarize computes the fields onlyTenant and hash from the table's entries. An optional setting, such as
// the expiry, is included in the hash only if the table uses it. Nodes of older versions, which lack that
// setting, then still compute the same hash for the same table.
func (t *tokenTable) summarize() {
	var lines []string
	tenants := map[string]bool{}
	for hash, id := range t.byHash {
		permissions := id.Permissions
		// Newer versions of Writ give an "admin" token more permissions. Hash only those that it has in
		// version 0.3.0, so that nodes of all versions compute the same hash for the same token table.
		if id.admin {
			permissions = permissions[:slices.Index(permissions, ManageBackups)+1]
		}
		line := fmt.Sprintf("%x %q %q %q %q", hash, id.Tenant, permissions, id.Kinds, id.Tenants)
		if !id.expires.IsZero() {
			line += " " + id.expires.UTC().Format(time.RFC3339Nano)
		}
		lines, t.onlyTenant, tenants[id.Tenant] = append(lines, line), id.Tenant, true
		for _, tenant := range id.Tenants {
			tenants[tenant] = true
		}
	}
	if len(tenants) > 1 {
		t.onlyTenant = ""
	}
	for tenant, limits := range t.limits {
		lines = append(lines, fmt.Sprintf("%q %v", tenant, limits))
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

func (t *tokenTable) add(dec *json.Decoder) error {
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
	case twice:
		return errors.New("the token is already in an earlier entry")
	case sha256.Sum256([]byte(id.Name)) == hash:
		return errors.New("the name is the token itself, and operators see names: choose another")
	// Name an unnamed entry after its position. A name derived from the token's hash would help to guess a
	// weak token.
	case id.Name == "":
		id.Name = fmt.Sprintf("entry %d (%s)", len(t.byHash)+1, id.Tenant)
	}
	id.table = t
	t.byHash[hash] = id
	if len(token) < shortToken {
		t.short = append(t.short, id.Name)
	}
	if limits == nil {
		return nil
	}
	return t.setLimits(id, *limits)
}

// Warnings returns messages about tokens that are easy to guess or have expired.
func (c *Credentials) Warnings() (warnings []string) {
	table := c.table.Load()
	if table == nil {
		return nil
	}
	var expired []string
	for _, id := range table.byHash {
		if c.expired(id) {
			expired = append(expired, id.Name)
		}
	}
	warn := func(names []string, text string) {
		if len(names) > 0 {
			warnings = append(warnings, text+": "+grpcerr.Short(strings.Join(slices.Sorted(slices.Values(names)), ", "), 400))
		}
	}
	warn(table.short, fmt.Sprintf(`tokens shorter than %d characters can be guessed; replace them with "writ security token"`, shortToken))
	warn(expired, "tokens have expired; remove them from the token table")
	return warnings
}

// NextExpiry returns when the next valid token expires, or the zero time if none will.
func (c *Credentials) NextExpiry() (next time.Time) {
	if table := c.table.Load(); table != nil {
		for _, id := range table.byHash {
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
func (c *Credentials) Required() bool { return c.table.Load() != nil }

// Tokens returns the number of tokens and a hash of the table. Tables that grant the same access have the
// same hash. Without a table, the hash is nil.
func (c *Credentials) Tokens() (count int, hash []byte) {
	if table := c.table.Load(); table != nil {
		return len(table.byHash), table.hash[:]
	}
	return 0, nil
}

// Authenticate returns the identity of a gRPC call's caller. If the call names a tenant, the identity acts
// for that tenant. The error is an *[entity.Error]: UNAUTHENTICATED for a bad token, and DENIED or INVALID
// for a bad tenant.
func (c *Credentials) Authenticate(ctx context.Context) (Identity, error) {
	id, err := c.Bearer(ctx)
	named := metadata.ValueFromIncomingContext(ctx, header.Tenant)
	if err != nil || len(named) == 0 {
		return id, err
	}
	tenant, err := url.PathUnescape(named[0])
	if err != nil || len(named) > 1 || header.Folded(named[0]) {
		return Identity{}, entity.Errorf(entity.Invalid, "send one %s header, with %%, commas and non-ASCII characters escaped as in a URL", header.Tenant)
	}
	return id.InTenant(tenant)
}

// Bearer returns the identity of the token in a gRPC call, without regard to the tenant that the call names.
func (c *Credentials) Bearer(ctx context.Context) (Identity, error) {
	table := c.table.Load()
	if table == nil {
		return c.anybody, nil
	}
	values := metadata.ValueFromIncomingContext(ctx, "authorization")
	if len(values) == 0 {
		return Identity{}, entity.Errorf(entity.Unauthenticated,
			"this cluster requires a token: send the metadata \"authorization: Bearer TOKEN\"")
	}
	if len(values) > 1 {
		return Identity{}, entity.Errorf(entity.Unauthenticated, "send one authorization header, not %d", len(values))
	}
	scheme, token, _ := strings.Cut(values[0], " ")
	if !strings.EqualFold(scheme, "bearer") {
		return Identity{}, entity.Errorf(entity.Unauthenticated,
			"the authorization must read \"Bearer TOKEN\"; other schemes are not supported")
	}
	id, ok := table.byHash[sha256.Sum256([]byte(strings.TrimSpace(token)))]
	if !ok {
		return Identity{}, entity.Errorf(entity.Unauthenticated,
			"the token is not recognized: check it, or have it added to the token table of every node")
	}
	if c.expired(id) {
		return Identity{}, entity.Errorf(entity.Unauthenticated, "the token %q expired at %s: ask an operator for a new one", id.Name, id.expires.UTC().Format(time.RFC3339))
	}
	return id, nil
}

// Current reports whether an identity is certainly still valid: it has not expired, and the token table has not been
// replaced since the caller was authenticated.
func (c *Credentials) Current(id Identity) bool { return id.table == c.table.Load() && !c.expired(id) }

// AwaitLoss blocks until the caller's token expires, is removed or loses the given permission. It then
// returns the UNAUTHENTICATED or DENIED error that a new call would get. It returns nil if the context ends
// first.
func (c *Credentials) AwaitLoss(ctx context.Context, permission Permission) error {
	for {
		table := c.table.Load()
		id, err := c.Authenticate(ctx)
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
		case <-table.replaced:
		}
	}
}
