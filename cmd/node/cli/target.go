package cli

import (
	"context"
	"fmt"
	"io"
	"os"
	"time"

	"writ/actors/client"
	"writ/base/credential"
	"writ/internal/api/auth"
	"writ/internal/tools/adminclient"
	"writ/internal/tools/export"
	_ "writ/proto/writ/account/v1" // link in the example's types, so the CLI need not ask a node for them
	nodev1 "writ/proto/writ/node/v1"
)

// target holds the flags that say how to reach the cluster. A subcommand that embeds it has its clients when it runs.
// They do not connect until their first call, so it can validate its flags first. AfterRun closes them.
type target struct {
	Addr     []string `default:"127.0.0.1:7400" env:"WRIT_ADDR" help:"gRPC addresses of nodes, as host:port. One is enough; give several to fail over."`
	Token    string   `env:"WRIT_TOKEN" help:"Bearer token, if the cluster requires one."`
	Insecure bool     `env:"WRIT_INSECURE" help:"Send the token beyond loopback without TLS."`
	tlsFlags `embed:""`

	renewals *credential.Token // nil unless Token is from a file
	cluster  *adminclient.Cluster
	admin    nodev1.AdminServiceClient
	schemas  *adminclient.Schemas
}

// followToken implements [tokenFollower]. The flag --token overrides the file.
func (t *target) followToken(file *credential.Token) {
	if t.Token == os.Getenv("WRIT_TOKEN") {
		t.renewals = file
	}
}

// AfterApply validates the addresses in --addr, so that a malformed one fails at once instead of after a
// timeout.
func (t *target) AfterApply() error {
	for _, addr := range t.Addr {
		if err := client.CheckAddress(addr); err != nil {
			return fmt.Errorf("--addr: %w", err)
		}
	}
	return nil
}

// connect implements [connector].
func (t *target) connect(ctx context.Context, std streams) error {
	getTLS, err := t.followTLS(std.err)
	if err != nil {
		return err
	}
	if t.Token != "" {
		if _, err := credential.CleanToken("--token (WRIT_TOKEN, WRIT_TOKEN_FILE)", t.Token); err != nil {
			return err
		}
	}
	config := adminclient.Config{Addresses: t.Addr, Token: t.Token, Renewals: t.renewals, GetTLS: getTLS, Insecure: t.Insecure, Notices: std.err}
	if err := config.CheckToken(); err != nil {
		return usage("%w", err)
	}
	t.cluster = adminclient.NewCluster(config)
	t.admin, t.schemas = t.cluster.Admin(), t.cluster.Schemas(ctx)
	return nil
}

// connector is a subcommand that embeds [target].
type connector interface {
	// connect creates the subcommand's clients.
	connect(ctx context.Context, std streams) error
	warnOfToken(ctx context.Context, out io.Writer, permit func(auth.Identity) error)
}

// AfterRun closes all clients.
func (t *target) AfterRun() error {
	if t.cluster != nil {
		t.cluster.Close()
	}
	return nil
}

// tenantTarget adds the flag --tenant to the connection flags, for subcommands that act on behalf of one
// tenant.
type tenantTarget struct {
	target `embed:""`
	Tenant string `placeholder:"TENANT" nonempty:"" help:"Act for this tenant instead of the token's own. The token must have permission for it."`

	client *client.Client // for commands and queries
}

// connect implements [connector]. The clients act for the tenant in --tenant if that flag is given, and otherwise for
// the one that the token has at the first call.
func (t *tenantTarget) connect(ctx context.Context, std streams) (err error) {
	if err := t.target.connect(ctx, std); err != nil {
		return err
	}
	t.cluster.KeepTenant, t.cluster.Tenant = true, t.Tenant
	t.client, err = t.cluster.Client()
	return err
}

// selectEntity narrows a filter's tenant, kind and id to the value of --entity, if that is given. Without a tenant, it
// takes the token's, because the same id can exist in every tenant.
func (t *target) selectEntity(ctx context.Context, entity string, tenant, kind, id *string) error {
	if entity == "" {
		return nil
	}
	ref, err := parseRef("--entity", *tenant, entity)
	if err != nil {
		return err
	}
	if *kind != "" && *kind != ref.GetKind() {
		return usage("--entity %q is not of --kind %q: give one of them", entity, *kind)
	}
	*kind, *id = ref.GetKind(), ref.GetId()
	*tenant, err = t.cluster.TenantOr(ctx, *tenant)
	return err
}

// noteAssumedTenant says in which tenant a subcommand has found nothing, unless the user has named that tenant. An
// operator's token often belongs to another tenant than the data.
func (t *target) noteAssumedTenant(ctx context.Context, named string) {
	switch out := t.cluster.Notices; {
	case named != "":
	case t.cluster.Token == "":
		fmt.Fprintf(out, "note: assumed tenant %q; name another with --tenant\n", auth.DefaultTenant)
	default:
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), adminclient.ConnectTimeout) // the result may have used up its time
		defer cancel()
		if own, err := t.cluster.TenantOr(ctx, ""); err == nil {
			fmt.Fprintf(out, "note: assumed tenant %q, the token's own; name another with --tenant\n", own)
		} else {
			fmt.Fprintln(out, "note: assumed the token's own tenant; name another with --tenant")
		}
	}
}

// noteEntityTenant is [target.noteAssumedTenant] for filters, which cover all tenants unless they name an entity.
func (t *target) noteEntityTenant(ctx context.Context, named, entity string) {
	if entity != "" {
		t.noteAssumedTenant(ctx, named)
	}
}

// doubtTenant points out the tenant if a result is empty: the one that was assumed, or a --tenant that may be misspelled.
func (t *tenantTarget) doubtTenant(ctx context.Context, std streams, kind string, empty bool) {
	t.doubtNamedTenant(ctx, std, kind, empty)
	if empty {
		t.noteAssumedTenant(ctx, t.cluster.Tenant)
	}
}

// doubtNamedTenant warns if a result is empty and --tenant may be misspelled. That is no error, because a tenant
// exists as soon as it is named.
func (t *tenantTarget) doubtNamedTenant(ctx context.Context, std streams, kind string, empty bool) {
	t.cluster.Answered()
	if t.Tenant == "" || !empty {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, time.Second) // the list needs all shards, but the result did not
	defer cancel()
	if export.HasNone(ctx, t.client, kind) {
		fmt.Fprintf(std.err, "warning: tenant %q has no entities of kind %s: check its name with \"writ tenants\"\n", t.Tenant, oneLine(kind))
	}
}

// wholeTenant holds the flags of the subcommands that work on all of a tenant's entities.
type wholeTenant struct {
	tenantTarget `embed:""`
	AllowEmpty   bool `help:"Succeed even if --tenant, or else the token's tenant, has no entities in the cluster to work on."`
}

// checkTenant fails if the named tenant, or else the token's, has no entities of the kinds. A cluster without tokens has
// only its default tenant to assume, so that is not checked.
func (f *wholeTenant) checkTenant(ctx context.Context, kinds ...string) error {
	if f.AllowEmpty {
		return nil
	}
	tenant, advice := f.cluster.Tenant, `check its name with "writ tenants"`
	if tenant == "" {
		if f.cluster.Token == "" {
			return nil
		}
		who, err := f.cluster.WhoAmI(ctx)
		if err != nil || who.GetOpen() {
			return err
		}
		tenant, advice = who.GetTenant(), `it is the token's own; give --tenant with one that "writ tenants" lists`
	}
	ctx, cancel := context.WithTimeout(ctx, 15*time.Second)
	defer cancel()
	for _, kind := range kinds {
		if !export.HasNone(ctx, f.client, kind) {
			return nil
		}
	}
	which := ""
	if len(kinds) == 1 {
		which = " of kind " + oneLine(kinds[0])
	}
	return fmt.Errorf("tenant %q has no entities%s: %s, or add --allow-empty", tenant, which, advice)
}

// entityFlags name one entity. After resolveEntity, Kind and ID are set.
type entityFlags struct {
	entityFlag `embed:""`
	Kind       string `help:"Kind of the entity. With --id, the same as --entity."`
	ID         string `name:"id" help:"ID of the entity."`
}

func (f *entityFlags) resolveEntity() error {
	if err := f.split(&f.Kind, &f.ID); err != nil || f.Kind != "" && f.ID != "" {
		return err
	}
	return usage("name the entity with --entity KIND/ID, or with --kind and --id")
}

// entityFlag is the flag --entity of a subcommand that also has --kind and --id.
type entityFlag struct {
	Entity *string `placeholder:"KIND/ID" help:"The entity, e.g. account/alice."`
}

// split copies the parts of --entity, if it is given, to the values of --kind and --id.
func (f entityFlag) split(kind, id *string) error {
	if f.Entity == nil {
		return nil
	}
	if *kind != "" || *id != "" {
		return usage("give either --entity, or --kind and --id")
	}
	ref, err := parseRef("--entity", "", *f.Entity)
	*kind, *id = ref.GetKind(), ref.GetId()
	return err
}
