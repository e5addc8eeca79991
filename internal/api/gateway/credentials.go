package gateway

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"

	"google.golang.org/grpc/metadata"

	"writ/actors/entity"
	"writ/internal/userjson"
)

// TenantHeader names the tenant of a call, with escapes as in a URL: metadata is ASCII.
const TenantHeader = "writ-tenant"

// Credentials turn a bearer token into an identity. They are safe for concurrent use.
type Credentials struct {
	anybody Identity // while there is no table
	table   atomic.Pointer[tokenTable]
}

type tokenTable struct {
	// Looking a hash up takes a time that tells nothing about the tokens.
	byHash   map[[sha256.Size]byte]Identity
	hash     [sha256.Size]byte // of all that it means
	replaced chan struct{}
}

// OpenCredentials give every caller all rights until they get a table: for
// development, or where the network itself keeps strangers out.
func OpenCredentials() *Credentials {
	return &Credentials{anybody: Identity{Name: "anybody", Tenant: DefaultTenant, own: DefaultTenant, Permissions: tokenPermissions(), Tenants: []string{allTenants}}}
}

// ParseCredentials makes credentials that [Credentials.Use] a table.
func ParseCredentials(data []byte) (*Credentials, error) {
	c := new(Credentials)
	if err := c.Use(data); err != nil {
		return nil, err
	}
	return c, nil
}

// Use takes a token table, a JSON object whose names are tokens:
//
//	{"token-a": "tenant-a", "token-o": {"name": "on-call", "tenant": "tenant-a", "may": ["lanes"]}}
//
// After an error the tokens stay as they are: a typing mistake must not lock everybody
// out. Errors never quote a token.
func (c *Credentials) Use(data []byte) error {
	data, err := userjson.Object(data)
	if err != nil {
		return fmt.Errorf("%w; it looks so: {\"token\": \"tenant\"}", err)
	}
	dec := json.NewDecoder(bytes.NewReader(data))
	if _, err := dec.Token(); err != nil { // the {
		return err
	}
	table := &tokenTable{byHash: map[[sha256.Size]byte]Identity{}, replaced: make(chan struct{})}
	for dec.More() {
		if err := table.add(dec); err != nil {
			return fmt.Errorf("entry %d: %w", len(table.byHash)+1, err)
		}
	}
	if len(table.byHash) == 0 {
		return errors.New("it holds no token")
	}
	var lines []string
	for hash, id := range table.byHash {
		lines = append(lines, fmt.Sprintf("%x %q %q %q %q", hash, id.Tenant, id.Permissions, id.Kinds, id.Tenants))
	}
	slices.Sort(lines)
	table.hash = sha256.Sum256([]byte(strings.Join(lines, "\n")))
	if old := c.table.Swap(table); old != nil {
		close(old.replaced)
	}
	return nil
}

func (t *tokenTable) add(dec *json.Decoder) error {
	var value json.RawMessage
	name, err := dec.Token()
	if err != nil || dec.Decode(&value) != nil {
		return errors.New("not JSON")
	}
	token, _ := name.(string)
	hash := sha256.Sum256([]byte(token))
	id, err := parseIdentity(value)
	switch _, twice := t.byHash[hash]; {
	case err != nil:
		return err
	case token == "":
		return errors.New("the token is empty")
	case strings.TrimSpace(token) != token: // no caller could ever send it
		return errors.New("the token begins or ends with a space: remove it")
	case twice:
		return errors.New("the token is already in an earlier entry")
	case id.Name == token:
		return errors.New("the name is the token itself, and operators see names: choose another")
	case id.Name == "": // not by its hash, from which a weak token could be guessed
		id.Name = fmt.Sprintf("entry %d (%s)", len(t.byHash)+1, id.Tenant)
	}
	t.byHash[hash] = id
	return nil
}

// Tokens counts them. The hash is the same for tables that allow the same, nil without a table.
func (c *Credentials) Tokens() (count int, hash []byte) {
	if table := c.table.Load(); table != nil {
		return len(table.byHash), table.hash[:]
	}
	return 0, nil
}

// Authenticate finds out who makes the gRPC call of ctx, and in which tenant. The error is
// an *[entity.Error]: UNAUTHENTICATED, or DENIED or INVALID for the tenant that it names.
func (c *Credentials) Authenticate(ctx context.Context) (Identity, error) {
	id, err := c.bearer(ctx)
	named := metadata.ValueFromIncomingContext(ctx, TenantHeader)
	if err != nil || len(named) == 0 {
		return id, err
	}
	tenant, err := url.PathUnescape(named[0])
	if err != nil || len(named) > 1 {
		return Identity{}, entity.Errorf(entity.Invalid, "send one %s, with %% and what is not ASCII escaped as in a URL", TenantHeader)
	}
	return id.naming(tenant)
}

// Allow authenticates a call, and refuses it unless the caller may do this to entities of a kind.
func (c *Credentials) Allow(ctx context.Context, right Permission, kind string) (Identity, error) {
	id, err := c.Authenticate(ctx)
	if err != nil {
		return id, err
	}
	return id, id.Allow(right, kind)
}

func (c *Credentials) bearer(ctx context.Context) (Identity, error) {
	table := c.table.Load()
	if table == nil {
		return c.anybody, nil
	}
	values := metadata.ValueFromIncomingContext(ctx, "authorization")
	if len(values) == 0 {
		return Identity{}, entity.Errorf(entity.Unauthenticated,
			"this cluster wants a token: send the metadata \"authorization: Bearer TOKEN\"")
	}
	if len(values) > 1 {
		return Identity{}, entity.Errorf(entity.Unauthenticated, "send one authorization header, not %d", len(values))
	}
	scheme, token, _ := strings.Cut(values[0], " ")
	if !strings.EqualFold(scheme, "bearer") {
		return Identity{}, entity.Errorf(entity.Unauthenticated,
			"the authorization must read \"Bearer TOKEN\"; other schemes are not known here")
	}
	id, ok := table.byHash[sha256.Sum256([]byte(strings.TrimSpace(token)))]
	if !ok {
		return Identity{}, entity.Errorf(entity.Unauthenticated,
			"the token is not known here: check it, or have it added to the token table of every node")
	}
	return id, nil
}

// awaitLoss returns the refusal as soon as a new table takes a right from the caller, and nil
// when the context ends.
func (c *Credentials) awaitLoss(ctx context.Context, right Permission) error {
	for {
		table := c.table.Load()
		id, err := c.Authenticate(ctx)
		if err = cmp.Or(err, id.allow(right)); err != nil {
			return err
		}
		select {
		case <-ctx.Done():
			return nil
		case <-table.replaced:
		}
	}
}
