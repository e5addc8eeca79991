package auth

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"writ/base/model"
	"writ/base/rpc"
	"writ/internal/api/oidc"
	nodev1 "writ/proto/writ/node/v1"
)

// DefaultTenant is the tenant that a call gets if the node has no tokens and the call names no tenant.
const DefaultTenant = "default"

const (
	tenantBytes = 64
	allTenants  = "*"
)

// Identity is an authenticated caller. Its lists must not be modified.
type Identity struct {
	// Name identifies the token in the audit log. For an issuer's token, it is ISSUER:SUBJECT, unless
	// the issuer has a "name_claim".
	Name string `json:"name"`
	// Tenant is the tenant of the call: the token's own, or one that the caller has named.
	Tenant string `json:"tenant"`
	// Permissions lists the token's permissions, including the implied ones.
	Permissions []Permission `json:"may"`
	// Kinds lists the kinds that the token may call. If it is nil, the token may call all kinds.
	Kinds []string `json:"kinds"`
	// Tenants lists the tenants that the token may act for besides its own.
	Tenants []string `json:"tenants"`

	own     string    // the token's tenant
	subject string    // ISSUER:SUBJECT; empty for a static token
	named   bool      // the caller has named the tenant of the call
	admin   bool      // the token's entry says "admin"
	expires time.Time // zero: never
	version uint64    // of the policy that gave the identity; 0 without a token table
	rule    int       // the position of the issuer's rule that matched, from 1; 0 for a static token
}

// Described returns the identity that a node has described to its caller. A tool uses it to learn beforehand
// whether the node would refuse a call.
func Described(who *nodev1.WhoAmIResponse) Identity {
	id := Identity{Name: who.GetName(), Tenant: who.GetTenant(), own: who.GetTenant(), Kinds: who.GetKinds(), Tenants: who.GetTenants()}
	id.rule = int(who.GetRule())
	for _, permission := range who.GetMay() {
		id.Permissions = append(id.Permissions, Permission(permission))
	}
	return id
}

// Expires returns when the token stops being valid, or the zero time if it never does.
func (id Identity) Expires() time.Time { return id.expires }

// StatedExpiry returns the expiry as the token's entry or its issuer states it. An issuer's token stays valid a little
// longer, because clocks differ.
func (id Identity) StatedExpiry() time.Time {
	if id.rule > 0 {
		return id.expires.Add(-oidc.Leeway)
	}
	return id.expires
}

// Rule returns which of its issuer's rules the token matches, counted from 1. It returns 0 for a static token.
func (id Identity) Rule() int { return id.rule }

// file returns where an operator changes the caller's permissions.
func (id Identity) file() string {
	if id.rule > 0 {
		return fmt.Sprintf("the issuers file (this token matches rule %d)", id.rule)
	}
	return "the token table"
}

// May reports whether the caller has a permission.
func (id Identity) May(permission Permission) bool {
	if slices.Contains(id.Permissions, permission) {
		return true
	}
	// A token with all admin permissions also has Deploy and Work. They are not added to id.Permissions,
	// because the hash of the same tokens must not differ between versions.
	return (permission == Deploy || permission == Work) && !slices.ContainsFunc(adminPermissions(), func(p Permission) bool { return !id.May(p) })
}

// MayKind reports whether the caller may see entities of a kind.
func (id Identity) MayKind(kind string) bool {
	return id.Kinds == nil || slices.Contains(id.Kinds, kind)
}

// Allow returns DENIED unless the caller has the permission for entities of the given kind in id.Tenant.
func (id Identity) Allow(permission Permission, kind string) error {
	if !id.MayKind(kind) {
		return model.Errorf(model.Denied, "the token may not call the kind %q: its \"kinds\" in %s are %s", rpc.ShortText(kind, 64), id.file(), strings.Join(id.Kinds, ", "))
	}
	return id.require(permission)
}

// Covers reports whether the caller may do everything that another identity may.
func (id Identity) Covers(other Identity) bool {
	keepsKinds := id.Kinds == nil || (other.Kinds != nil && every(other.Kinds, id.MayKind))
	return id.own == other.own && keepsKinds && every(other.Permissions, id.May) && every(other.Tenants, id.lists)
}

func every[T any](items []T, holds func(T) bool) bool {
	return !slices.ContainsFunc(items, func(item T) bool { return !holds(item) })
}

// AllowWork returns DENIED unless the caller may connect as a worker. Use [Identity.MayKind] to check which
// kinds the worker may handle.
func (id Identity) AllowWork() error { return id.require(Work) }

// require returns DENIED unless the caller has the permission in id.Tenant.
func (id Identity) require(permission Permission) error {
	switch {
	case !id.May(permission) && id.May(Operate) && permission != Write:
		return model.Errorf(model.Denied, "the permission %q does not allow this call: use a token that has %q under \"may\" in %s", Operate, permission, id.file())
	case !id.May(permission) && permission.operators():
		return model.Errorf(model.Denied, "this call is for operators: use a token whose entry in %s says \"admin\": true, or has %q under \"may\"", id.file(), permission)
	case !id.May(permission):
		return model.Errorf(model.Denied, "the token may not send or cancel commands: use one that has %q under \"may\" in %s", permission, id.file())
	case permission == Write && !id.actsForTenant():
		return id.errTenant()
	}
	return nil
}

// AllowAllTenants returns DENIED unless the caller may act for every tenant.
func (id Identity) AllowAllTenants() error {
	if slices.Contains(id.Tenants, allTenants) {
		return nil
	}
	return model.Errorf(model.Denied, `the token may not act for all tenants: use one with "tenants": ["*"] in %s`, id.file())
}

// AllowJob returns DENIED unless the caller may send commands to all entities that a job selects.
func (id Identity) AllowJob(spec *nodev1.JobSpec) error {
	if err := id.Allow(Write, spec.GetKind()); err != nil || !spec.GetAllTenants() {
		return err
	}
	return id.AllowAllTenants()
}

// ReadableTenants returns the tenants that the token may read, sorted, or nil if it may read all.
func (id Identity) ReadableTenants() []string {
	if id.May(View) || id.lists(allTenants) {
		return nil
	}
	return slices.Compact(slices.Sorted(slices.Values(append([]string{id.own}, id.Tenants...))))
}

func (id Identity) actsForTenant() bool {
	return id.Tenant == id.own || id.lists(id.Tenant)
}

// lists reports whether the "tenants" field of the token's entry includes the given tenant, by name or as
// "*".
func (id Identity) lists(tenant string) bool {
	return slices.Contains(id.Tenants, allTenants) || slices.Contains(id.Tenants, tenant)
}

// IsOperator reports whether the caller is an operator, which means that it has the permission View or
// Operate.
func (id Identity) IsOperator() bool { return id.May(View) || id.May(Operate) }

func (id Identity) errTenant() error {
	return model.Errorf(model.Denied, "the token may not act for the tenant %q: add that to its \"tenants\" in %s", id.Tenant, id.file())
}

// InTenant returns the identity for a call that names a tenant. A caller with the View permission may name any
// tenant, because it may read all tenants. [Identity.Allow] checks separately whether the caller may write to
// that tenant.
func (id Identity) InTenant(tenant string) (Identity, error) {
	if err := checkTenant(tenant); err != nil {
		return Identity{}, model.Errorf(model.Invalid, "%v", err)
	}
	if tenant != id.own && (tenant == allTenants || strings.ContainsFunc(tenant, unicode.IsControl)) {
		return Identity{}, model.Errorf(model.Invalid, "the tenant %q cannot be named: name one tenant, without control characters", tenant)
	}
	id.Tenant = tenant
	id.named = true
	if !id.actsForTenant() && !id.May(View) {
		return Identity{}, id.errTenant()
	}
	return id, nil
}

// Expect returns DENIED unless the call acts for the tenant that its caller expects. An empty one expects nothing.
func (id Identity) Expect(tenant string) error {
	if tenant == "" || tenant == id.Tenant {
		return nil
	}
	tenant = rpc.ShortText(tenant, tenantBytes)
	err := model.Errorf(model.Denied, "the token now acts for the tenant %q, but earlier calls were for %q: continue only with a token of that tenant, and name it", id.Tenant, tenant)
	err.Details = map[string]string{rpc.TenantDetail: id.Tenant, rpc.ExpectedTenantDetail: tenant}
	return err
}

func checkTenant(tenant string) error {
	if tenant == "" || len(tenant) > tenantBytes || !utf8.ValidString(tenant) {
		return fmt.Errorf("the tenant must be 1 to %d bytes of UTF-8", tenantBytes)
	}
	if strings.TrimSpace(tenant) != tenant { // the space would silently select another, empty tenant
		return fmt.Errorf("the tenant %q begins or ends with a space: remove it", tenant)
	}
	return nil
}

// parseIdentity parses the JSON value that is configured for one token: either a tenant's name or an object.
func parseIdentity(value []byte) (Identity, *TenantLimits, error) {
	var entry struct {
		Identity
		Admin   bool                       `json:"admin"`
		Expires *string                    `json:"expires"`
		Limits  map[string]json.RawMessage `json:"limits"`
	}
	dec := json.NewDecoder(bytes.NewReader(value))
	dec.DisallowUnknownFields()
	if json.Unmarshal(value, &entry.Tenant) != nil {
		if err := dec.Decode(&entry); err != nil {
			return Identity{}, nil, entryError(err)
		}
	}
	id := entry.Identity
	switch {
	case entry.Admin && id.Permissions != nil:
		return Identity{}, nil, errors.New(`"admin" gives all permissions: remove either it or "may"`)
	case entry.Admin:
		id.Permissions, id.admin = adminPermissions(), true
	case id.Permissions == nil:
		id.Permissions = []Permission{Write}
	}
	var err error
	if entry.Expires != nil {
		if id.expires, err = time.Parse(time.RFC3339, *entry.Expires); err != nil || id.expires.IsZero() {
			return Identity{}, nil, errors.New(`"expires" must be a time with its zone, such as "2031-01-31T00:00:00Z"`)
		}
	}
	id.Permissions, err = withIncluded(id.Permissions)
	id.own = id.Tenant
	slices.Sort(id.Kinds) // the order must not affect the table's hash
	slices.Sort(id.Tenants)
	if err = cmp.Or(err, id.check()); err != nil || entry.Limits == nil {
		return id, nil, err
	}
	limits, err := parseLimits(entry.Limits)
	return id, limits, err
}

// entryError explains why an entry of the token table does not decode. The message contains no values and no
// unknown field names, because either could be a secret token that was written in the wrong place.
func entryError(err error) error {
	if wrong, ok := errors.AsType[*json.UnmarshalTypeError](err); ok && wrong.Field != "" {
		field, _, _ := strings.Cut(strings.ToLower(wrong.Field), ".") // the path has the file's spelling, and its keys and indexes
		want := map[string]string{
			"name": "a string", "tenant": "a string", "expires": "a string", "admin": "true or false", "limits": "an object",
		}[field]
		return fmt.Errorf("%q must be %s", field, cmp.Or(want, "a list of strings"))
	}
	return errors.New(`the value must be a tenant, or an object with "tenant" and optionally "name", "admin": true, "expires", ` +
		`the lists "may", "kinds" and "tenants", and "limits" with the whole numbers "rate", "in_flight" and "streams"`)
}

func withIncluded(given []Permission) ([]Permission, error) {
	if len(given) == 0 {
		return nil, fmt.Errorf(`"may" is empty: remove the token, or give it some of %q`, tokenPermissions())
	}
	for _, permission := range given {
		if !slices.Contains(tokenPermissions(), permission) {
			return nil, fmt.Errorf("there is no permission %.32q: there are %q", permission, tokenPermissions())
		}
	}
	switch operate := slices.Contains(given, Operate); {
	case operate && !slices.Contains(given, View):
		if i := slices.IndexFunc(given, Permission.exposesData); i >= 0 {
			return nil, fmt.Errorf(`the permission %q gives access to customers' data, which %q is meant to prevent: remove it, or add %q`, given[i], Operate, View)
		}
		if slices.Contains(given, Write) {
			given = append(given, Read)
		}
	case slices.ContainsFunc(given, Permission.grantsView):
		given = append(given, Read, View)
	default:
		given = append(given, Read)
	}
	return slices.DeleteFunc(tokenPermissions(), func(p Permission) bool {
		return !slices.Contains(given, p) || p == Pause && slices.Contains(given, ManageDefinitions)
	}), nil
}

// check validates an entry of the token table. In particular, it refuses "kinds" or "tenants" lists that
// appear to restrict the token but would have no effect.
func (id Identity) check() error {
	switch {
	case len(id.Name) > tenantBytes:
		return fmt.Errorf("the name must be at most %d bytes", tenantBytes)
	case id.Kinds != nil && len(id.Kinds) == 0, slices.ContainsFunc(id.Kinds, func(k string) bool { return k == "" || strings.ContainsAny(k, "*, ") }):
		return errors.New(`"kinds" must name kinds, as in ["order", "stock"]: leave it out to allow all`)
	case id.May(View) && (id.Kinds != nil || len(id.Tenants) > 0 && !slices.Contains(id.Tenants, allTenants)):
		return errors.New(`operators' permissions hold for all kinds and tenants, whatever "kinds" and "tenants" list: make two tokens`)
	}
	for _, tenant := range id.Tenants {
		if err := checkTenant(tenant); err != nil {
			return fmt.Errorf(`"tenants": %w`, err)
		}
	}
	return checkTenant(id.Tenant)
}

// Caller converts the identity to the form in which a handler sees it. That is always by its subject, because
// handlers may store it as an owner, and other claims can change.
func (id Identity) Caller() model.Caller { return model.Caller{Client: cmp.Or(id.subject, id.Name)} }

// OwnTenant returns the tenant that the token belongs to. It differs from the field Tenant if the caller has
// asked to act for another tenant.
func (id Identity) OwnTenant() string { return id.own }

// TenantIsImplied reports whether the call's tenant comes only from the token, because the caller has named none.
func (id Identity) TenantIsImplied() bool { return !id.named && id.Tenant == id.own }
