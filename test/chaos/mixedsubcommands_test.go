package chaos

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// step is a command line that is run while the nodes have two versions, with its exit status and a part of its output.
// [rig.operateAcrossVersions] replaces its variables, such as $OTHER.
type step struct {
	line string
	code int
	says string
}

// mixedSteps has each subcommand that calls a node and then ends. The groups run at the same time. They leave nothing
// behind that would disturb the upgrade. Where a real change would, they expect the refusal of the node that decides it.
//
// $ENTITY is an account whose shard, $SHARD, is led by the node $OTHER. That has another version than the node that is asked.
var mixedSteps = [][]step{{
	{`submit --entity $ENTITY --key $KEY --command Deposit --data {"amount_minor":100,"currency":"EUR"}`, 0, "replayed"},
	{"read --entity $ENTITY", 0, `"100"`},
	{"outcome --entity $ENTITY --key $KEY --command Deposit", 0, "EXECUTED"},
	{"cancel --entity $ENTITY --key $KEY --command Deposit", 0, "EXECUTED"},
	{"entities list --kind account --prefix $NAME", 0, "32 listed"},
	{"entities count --kind account --prefix $NAME", 0, "32"},
	{"entities types", 0, "writ.account.v1.Balance"},
	{"entities check --kind account", 0, "0 bad values"},
	{"entities show --entity $ENTITY", 0, "$KEY"},
	{"entities watch --entity $ENTITY --existing --once", 0, "$NAME"},
	{"entities busiest", 0, "HANDLED/S"},
	{"entities commands --kind account --key $KEY", 0, "executed"},
	{"entities repair --entity $ENTITY --delete", 0, "add --if-version 1"},
	{`entities send --kind account --prefix $NAME --command Deposit --data {"amount_minor":1,"currency":"EUR"} --dry-run`, 0, "32 executed"},
	{"journal read --entity $ENTITY", 4, "journal"},
	{"projections status", 0, "No kind is a read model"},
	{"export --kind account --states", 0, "$NAME"},
	{"explain --entity $ENTITY --key $KEY", 0, "executed once"},
}, {
	{"lanes pause --yes --destination statement/$NAME", 0, "are paused"},
	{"lanes resume --yes --destination statement/$NAME", 0, "no paused lane"},
	{"lanes pause --yes --entity $ENTITY", 0, "1 lane done"},
	{"lanes list --parked", 0, "$ENTITY"},
	{"lanes show $ENTITY statement/all", 0, "PAUSED"},
	{"lanes skip --yes --entity $ENTITY", 0, "no parked or paused lane"}, // no event waits in it
	{"lanes replay --yes --entity $ENTITY", 0, "no parked lane"},
	{"lanes resume --yes --entity $ENTITY", 0, "1 lane done"},
	{"outbox list --entity $ENTITY", 0, "no events are waiting"},
}, {
	// Accounts have no timers or sagas, so these end after the listing. See [rig.wantSameRefusals] for their changes.
	{"timers list", 0, "TIMER"},
	{"timers retry --all", 0, "0 timers"},
	{"timers reset --all", 0, "0 timers"},
	{"timers fire --entity $ENTITY --name none", 1, "has no timer"},
	{"timers cancel --entity $ENTITY --name none", 1, "has no timer"},
	{"sagas list", 0, "no saga matches"},
	{"sagas count", 0, "SAGAS"},
	{"sagas show --entity $ENTITY", 1, "no saga matches"},
	{"sagas cancel --entity $ENTITY --yes", 1, "no open saga"},
	{"sagas retry --entity $ENTITY --yes", 1, "no open saga"},
	{"sagas skip --entity $ENTITY --yes", 1, "no open saga"},
	{"sagas settle --entity $ENTITY --happened --yes", 1, "no open saga"},
	{"sagas continue --entity $ENTITY --yes", 1, "no open saga"},
	{"sagas undo --entity $ENTITY --yes", 1, "no open saga"},
	{"sagas abandon --entity $ENTITY --yes", 1, "no open saga"},
}, {
	{"entities rewrite --kind account --name $NAME --rate 1 --detach", 0, "running"},
	{"jobs pause $NAME", 0, "$NAME"},
	{"jobs show $NAME", 0, "paused"},
	{"jobs list", 0, "$NAME"},
	{"jobs failures $NAME", 0, "OUTCOME"},
	{"jobs resume $NAME", 0, "running"},
	{"jobs retry $NAME --detach", 0, "running"},
	{"jobs cancel $NAME", 0, "$NAME"},
	{"jobs forget $NAME", 0, "$NAME"},
}, {
	{"sinks set --yes -f $DIR/sinks.json", 0, "is created"},
	{"sinks list", 0, "$NAME"},
	{"sinks check $NAME", 0, "ready"},
	{"sinks pause $NAME", 0, "is paused"},
	{"sinks show $NAME", 0, "state: paused"},
	{"sinks resume $NAME", 0, "is resumed"},
	{"sinks settle $NAME", 0, "no call"},
	{"sinks give-up $NAME --all --yes", 0, "no such open calls"},
	{"sinks remove --yes $NAME", 0, "is removed"},
}, {
	{"sources set --yes -f $DIR/sources.json", 0, "is created"},
	{"sources list", 0, "in-$NAME"},
	{"sources check in-$NAME", 0, "ready"},
	{`sources send in-$NAME --secrets $SECRETS --http https://$HTTP --data {"type":"viewed"}`, 0, "IGNORED"},
	{"sources status in-$NAME", 0, "0 rejected"},
	{"sources retry in-$NAME 1", 1, "no problem 1"},
	{"sources forget in-$NAME --all --yes", 0, "deleted 0 problems"},
	{"sources pause in-$NAME", 0, "is paused"},
	{"sources show in-$NAME", 0, "state: paused"},
	{"sources seek in-$NAME --to earliest --yes", 1, "webhook"},
	{"sources resume in-$NAME", 0, "is resumed"},
	{"sources remove --yes in-$NAME", 0, "is removed"},
}, {
	{"mirror --once --kind account --url $DATABASE", 0, "mirrored 1 kind"},
	{"check", 0, "0 breaking changes"},
	{"deploy --file testdata/notes.json --min-workers 0 --wait 30s", 0, "App notes.v1 is at version"},
	{"apps list", 0, "notes.v1"},
	{"apps remove notes.v1 --yes", 0, "is removed"},
}, {
	{"health --http $HTTP", 0, "ready"},
	{"cluster init", 0, "exists already"},
	{"cluster status", 0, "not all nodes read"},
	{"cluster nodes", 0, "$OTHER"},
	{"cluster shards", 0, "serving"},
	{"cluster can-stop $OTHER --reserve 1m", 0, "can stop"},
	{"cluster can-stop $OTHER --release", 0, "no reservation"},
	{"cluster rollout writ --check-pods 3", 0, "has a pod"},
	{"cluster accept $OTHER", 0, "nothing to accept"},
	{"cluster drain --undo $OTHER", 0, "done"},
	{"cluster remove n9", 1, "no node"},
	{"cluster move $SHARD --to $OTHER", 0, "done"},
	{"cluster split --cancel", 0, "splits"},
	{"cluster compact --node $OTHER --shard $SHARD", 0, "MiB"},
	{"cluster resume", 1, "was not restored"},
	{"cluster stage", 1, "only a restored"},
	{"cluster upgrade", 1, "start the newer version there"}, // by design, until all nodes have the new version
}, {
	{"backup create --share 100 --key-file $DIR/key --to $DIR/backups", 0, "encrypted"},
	{"security status", 0, "all nodes agree"},
	{"security log", 0, "$NAME"},
	{"security whoami", 0, "read"},
	{"tenants list", 0, "$TENANT"},
	{"tenants remove nobody --yes", 0, "no entities"},
	{"crashes list", 0, "WHAT"},
	{"crashes forget --all", 0, "$OTHER: 0 forgotten"},
	{"contract set --retry-horizon 1m", 0, "retry horizon 1m"},
	{"contract show", 0, "HELD"},
	{"audit --deep --wait 0s", 0, "replicas equal: true"},
}}

const (
	// backupRun runs until it is stopped, so it is no step.
	backupRun = "backup run --log-every 1s --share 100 --key-file $DIR/key --to $DIR/archive"
	// benchLine needs an idle cluster, because its audit waits until no event is in flight.
	benchLine  = "bench --token " + benchToken + " --clients 2 --entities 16 --warmup 0s --duration 100ms"
	benchToken = "the-token-of-the-benchmark"
)

// lastReleaseLacks lists the steps that are new. Where they meet a node of the last release, they must ask for the upgrade.
var lastReleaseLacks = []string{"cluster init", "cluster stage"}

// needNoNode lists the subcommands that call no node of a running cluster.
var needNoNode = []string{
	"new", "version", "security init", "security token", "backup key", // they create or print something
	"serve", "dev", "chaos", "test-runtime", // they run their own nodes
	"backup list", "backup verify", "backup prune", "backup restore", "cluster recover", "security open", // they work on files
}

// A new subcommand must be added to one of the lists above. The manual's page is generated from the parser's grammar.
func TestUpgradeCoversEverySubcommand(t *testing.T) {
	t.Parallel()
	page, err := os.ReadFile("../../docs/reference/cli.md")
	must(t, err)
	lines := []string{backupRun, benchLine}
	for _, s := range slices.Concat(mixedSteps...) {
		lines = append(lines, s.line)
	}
	headings := regexp.MustCompile(`(?m)^### writ (.+)$`).FindAllStringSubmatch(string(page), -1)
	if len(headings) <= len(needNoNode) {
		t.Fatalf("the manual has only these subcommands: %q", headings)
	}
	for _, heading := range headings {
		name := heading[1]
		covered := slices.ContainsFunc(lines, func(line string) bool { return strings.HasPrefix(line+" ", name+" ") })
		if covered == slices.Contains(needNoNode, name) {
			t.Errorf("writ %s must be either in mixedSteps or in needNoNode", name)
		}
	}
}
