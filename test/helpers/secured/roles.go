package secured

import (
	"slices"
	"strings"

	"writ/internal/api/auth"
	writv1 "writ/proto/writ/v1"
)

// Role names a token. Most roles have one permission, and its name.
type Role string

// These are the roles. docs/operate/security.md says what their permissions allow.
const (
	Read        = Role(auth.Read)
	Application = Role(auth.Write)
	Deploy      = Role(auth.Deploy)
	Work        = Role(auth.Work)
	View        = Role(auth.View)
	Repair      = Role(auth.Repair)
	Lanes       = Role(auth.ManageLanes)
	Pause       = Role(auth.Pause)
	Definitions = Role(auth.ManageDefinitions)

	Operate       = Role(auth.Operate)
	Audit         = Role(auth.Audit)
	Backup        = Role(auth.ManageBackups)
	ManageCluster = Role(auth.ManageCluster)
	Contract      = Role(auth.ManageContract)
	Crashes       = Role(auth.ManageCrashes)

	Jobs         Role = "jobs"
	Mirror       Role = "mirror"
	RemoveTenant Role = "remove-tenant"
)

// operatorsTenant is the tenant of the tokens that run the cluster. It has no entities.
const operatorsTenant = "ops"

// Entry is an entry of the token table.
type Entry struct {
	Name    string         `json:"name,omitempty"`
	Tenant  string         `json:"tenant"`
	May     []Role         `json:"may,omitempty"`
	Kinds   []string       `json:"kinds,omitempty"`
	Tenants []string       `json:"tenants,omitempty"`
	Limits  map[string]int `json:"limits,omitempty"`
}

func (r Role) token() string { return "the-token-for-" + string(r) }

// roleEntries returns the entries of all roles, by their tokens.
func roleEntries(options Options) map[string]Entry {
	entries := map[string]Entry{}
	add := func(entry Entry, roles ...Role) {
		for _, role := range roles {
			own := entry
			own.Name = string(role)
			if own.May == nil {
				own.May = []Role{role}
			}
			entries[role.token()] = own
		}
	}
	add(Entry{Tenant: Tenant, Tenants: options.Tenants}, Read, Application)
	add(Entry{Tenant: Tenant, Kinds: options.Kinds}, Deploy, Work)
	add(Entry{Tenant: Tenant}, View, Repair, Lanes, Pause, Definitions)
	add(Entry{Tenant: Tenant, May: []Role{Application, Repair}}, Jobs)
	add(Entry{Tenant: operatorsTenant}, Operate, Audit, Backup, ManageCluster, Contract, Crashes)
	add(Entry{Tenant: operatorsTenant, May: []Role{Read}, Tenants: []string{"*"}}, Mirror)
	add(Entry{Tenant: operatorsTenant, May: []Role{ManageCluster}, Tenants: []string{"*"}}, RemoveTenant)
	return entries
}

// Token returns the token of a role.
func (c *Credentials) Token(role Role) string {
	if c == nil {
		return ""
	}
	return role.token()
}

// MethodToken returns the narrowest token for a gRPC method, given as "/package.Service/Method".
func (c *Credentials) MethodToken(method string) string {
	permission, _ := auth.PermissionOf(method)
	switch {
	case c == nil, permission == auth.Anybody, permission == auth.Nodes:
		return ""
	case c.operator && auth.Redacts(method):
		return Operate.token()
	case method == writv1.GuaranteeService_Get_FullMethodName: // only operators get its evidence
		return View.token()
	}
	return Role(permission).token()
}

// commandRoles holds the narrowest role that the manual names for each subcommand. The longest match counts.
// It is written by hand, so that a subcommand which needs more than the manual says is refused.
func commandRoles() map[Role][]string {
	return map[Role][]string{
		Read:        {"read", "outcome", "entities", "journal", "projections", "security whoami"},
		Application: {"submit", "cancel"},
		Deploy:      {"deploy", "apps", "entities check"},
		View: {
			"check", "explain", "export", "outbox", "sinks", "sources", "crashes", "contract", "security", "tenants",
			"cluster status", "cluster nodes", "cluster shards", "entities busiest", "entities commands", "entities types",
			"lanes list", "lanes show", "sagas list", "sagas count", "sagas show", "timers list", "jobs list", "jobs show", "jobs failures",
		},
		Repair:        {"entities repair", "cluster accept"},
		Lanes:         {"lanes", "sagas", "timers", "sinks settle", "sinks give-up"},
		Pause:         {"sinks pause", "sinks resume", "sources pause", "sources resume"},
		Definitions:   {"sinks set", "sinks remove", "sources set", "sources remove", "sources retry", "sources forget", "sources seek"},
		Audit:         {"audit"},
		Backup:        {"backup"},
		ManageCluster: {"cluster"},
		Contract:      {"contract set"},
		Crashes:       {"crashes forget"},
		Jobs:          {"jobs", "entities send", "entities rewrite"},
		Mirror:        {"mirror"},
		RemoveTenant:  {"tenants remove"},
	}
}

// operatorCommands are the subcommands of the platform operator.
func operatorCommands() []string {
	return []string{"cluster", "audit", "contract show", "security status", "tenants"}
}

// commandToken returns the narrowest token for a command line. It is empty if the subcommand has no role.
func (c *Credentials) commandToken(args []string) string {
	line := strings.Join(args, " ") + " "
	matches := func(command string) bool { return strings.HasPrefix(line, command+" ") }
	best, longest := Role(""), 0
	for role, commands := range commandRoles() {
		for _, command := range commands {
			if matches(command) && len(command) > longest {
				best, longest = role, len(command)
			}
		}
	}
	switch {
	case best == "":
		return ""
	case c.operator && best != Repair && best != RemoveTenant && slices.ContainsFunc(operatorCommands(), matches):
		return Operate.token()
	}
	return best.token()
}

// Args adds the CA and the narrowest token to a command line that has --addr. It keeps a token that is there.
func (c *Credentials) Args(args ...string) []string {
	at := slices.Index(args, "--addr")
	if c == nil || at < 0 {
		return args
	}
	flags := []string{"--ca", c.CA()}
	if !slices.Contains(args, "--token") {
		flags = append(flags, "--token", c.commandToken(args))
	}
	return slices.Concat(args[:at], flags, args[at:])
}

// CommandEnv returns the variables with which a subcommand gets the CA and the narrowest token.
func (c *Credentials) CommandEnv(args []string) []string {
	if c == nil {
		return nil
	}
	return []string{"WRIT_CA=" + c.CA(), "WRIT_TOKEN=" + c.commandToken(args)}
}

// Env returns the variables with which a worker or a client gets the CA and a role's token.
func (c *Credentials) Env(role Role) []string {
	if c == nil {
		return nil
	}
	return []string{"WRIT_CA=" + c.CA(), "WRIT_TOKEN=" + role.token()}
}
