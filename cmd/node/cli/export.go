package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoregistry"

	"writ/actors/apps"
	"writ/actors/apps/schema"
	"writ/actors/apps/stored"
	"writ/base/textutil"
	"writ/internal/services/backup"
	"writ/internal/tools/adminclient"
	"writ/internal/tools/export"
	nodev1 "writ/proto/writ/node/v1"
)

// exportCommand writes states, tables and journals as JSON lines.
type exportCommand struct {
	wholeTenant `embed:""`

	Kind     []string      `help:"Export only these kinds. Default: all kinds."`
	States   bool          `help:"Export states. Without --states, --tables and --journals, all three are exported."`
	Tables   bool          `help:"Export the entries of tables."`
	Journals bool          `help:"Export the entries of journals."`
	Timeout  time.Duration `default:"60s" help:"How long to retry each request to the cluster."`

	From         string `placeholder:"PLACE" nonempty:"" help:"Read a backup instead of the cluster: a directory, or s3://BUCKET/PREFIX. Without --tenant, all tenants are exported."`
	backupReader `embed:""`
}

// Validate returns an error for a flag that has an empty value, so that the wrong data is not exported by
// mistake. It also checks that --timeout is positive.
func (c *exportCommand) Validate() error {
	switch {
	case slices.Contains(c.Kind, ""):
		return errors.New("--kind is empty: name a kind, or leave it out for all kinds")
	case c.Timeout <= 0:
		return errors.New("--timeout must be positive")
	}
	return nil
}

// Run implements the subcommand.
func (c *exportCommand) Run(ctx context.Context, std streams, kinds definers) (err error) {
	all := !c.States && !c.Tables && !c.Journals
	sel := export.Selection{
		Tenant: c.cluster.Tenant, Kinds: c.Kind, States: all || c.States, Tables: all || c.Tables, Journals: all || c.Journals,
	}
	w := export.NewWriter(std.out)
	progress := newTracker(std.err)
	w.Progress = func(done, total int) { progress.set("exporting entities", float64(done), total) }
	var gaps []string
	if c.From == "" {
		gaps, err = c.fromCluster(ctx, std, sel, w)
	} else {
		err = c.fromBackup(ctx, std, kinds, sel, w)
	}
	progress.end()
	if err = cmp.Or(err, w.Flush()); err != nil {
		if w.States+w.TableEntries+w.JournalEntries > 0 {
			fmt.Fprintln(std.err, "the export is incomplete: discard it, and run the command again")
		}
		return err
	}
	for _, name := range slices.Sorted(maps.Keys(w.Undecoded)) {
		fmt.Fprintf(std.err, "WARNING: %s of type %s could not be decoded, and were written as \"bytes\"\n",
			count(int(w.Undecoded[name]), "message"), oneLine(name))
	}
	for _, name := range slices.Sorted(maps.Keys(w.Unnamed)) {
		fmt.Fprintf(std.err, "WARNING: in %s of type %s, fields that no schema names were written as \"unknown_fields\"\n",
			count(int(w.Unnamed[name]), "message"), oneLine(name))
	}
	for _, kind := range slices.Sorted(maps.Keys(w.Unserved)) {
		gaps = append(gaps, fmt.Sprintf("left out %s of read model %s, for which no revision was serving yet",
			textutil.Plural(w.Unserved[kind], "entity", "entities"), oneLine(kind)))
	}
	fmt.Fprintf(std.err, "exported %s, %s and %s\n", count(int(w.States), "state"),
		textutil.Plural(w.TableEntries, "table entry", "table entries"), textutil.Plural(w.JournalEntries, "journal entry", "journal entries"))
	if c.From == "" && w.States+w.TableEntries+w.JournalEntries == 0 {
		c.noteAssumedTenant(ctx, c.cluster.Tenant)
	}
	if len(gaps) > 0 {
		return fmt.Errorf("the export is incomplete: %s. To leave kinds out on purpose, name the others with --kind", strings.Join(gaps, "; "))
	}
	return nil
}

// fromCluster exports what the cluster serves, and describes the selected kinds that may be missing.
func (c *exportCommand) fromCluster(ctx context.Context, std streams, sel export.Selection, w *export.Writer) (gaps []string, _ error) {
	kinds, schemas, confirmed, err := currentKinds(ctx, std.err, c.cluster)
	if err != nil {
		return nil, err
	}
	if !confirmed && len(sel.Kinds) == 0 {
		gaps = append(gaps, "kinds may be missing")
	}
	if sel.Tenant, err = c.cluster.TenantOr(ctx, sel.Tenant); err != nil {
		return nil, err
	}
	c.cluster.Answered()
	countStored := func(ctx context.Context, kind string) (*nodev1.KindStorage, error) {
		res, err := nodev1.NewTenantServiceClient(c.cluster.Conn(adminclient.HasShards)).CountStored(ctx, &nodev1.CountStoredRequest{Kind: kind})
		return res.GetKinds()[kind], err
	}
	for _, kind := range removedKinds(std.err, schemas.History(), sel) {
		// A token that may not count has to assume that entities remain.
		counted, err := countStored(ctx, kind)
		if err != nil || proto.Size(counted) > 0 {
			gaps = append(gaps, fmt.Sprintf("kind %s was removed, so only an export of a backup with --from has what it still stores", oneLine(kind)))
		}
	}
	if err := c.checkTenant(ctx, slices.Sorted(maps.Keys(kinds))...); err != nil && len(gaps) == 0 {
		return nil, err
	}
	w.Types = func(kind string) stored.Types { return schemas.Of(kind).Stored() }
	return gaps, export.FromCluster(ctx, export.Cluster{Client: c.client, Schemas: kinds, CountStored: countStored, Timeout: c.Timeout}, sel, w)
}

// currentKinds returns the cluster's kinds and their types, from a node that knows all deploys. Without such a node it
// warns and asks any node, because shards can serve while the meta group has no leader.
func currentKinds(ctx context.Context, warnings io.Writer, cluster *adminclient.Cluster) (_ map[string]*nodev1.KindSchema, _ *adminclient.Schemas, confirmed bool, _ error) {
	req := &nodev1.StatusRequest{Schemas: true}
	answering := cluster.Conn(adminclient.AnswersStatus)
	status, err := nodev1.NewAdminServiceClient(answering).Status(ctx, req)
	if err != nil {
		return nil, nil, false, err
	}
	conn := answering.WithProbe(adminclient.KnowsDeploys)
	if err := conn.Connect(ctx); err != nil {
		fmt.Fprintf(warnings, "WARNING: kinds may be missing, because no node has confirmed that it knows all deployed apps: %s\n", oneLine(err.Error()))
		return status.GetSchemas(), answering.Schemas(ctx), false, nil
	}
	status, err = nodev1.NewAdminServiceClient(conn).Status(ctx, req)
	return status.GetSchemas(), conn.Schemas(ctx), true, err
}

// removedKinds returns the selected kinds that were removed, and warns of removed journals. Nodes keep both, but cannot
// read them.
func removedKinds(warnings io.Writer, h *schema.History, sel export.Selection) (kinds []string) {
	var journals []string
	for _, program := range h.Stored().GetPrograms() {
		for name, kind := range program.GetKinds() {
			switch {
			case !sel.HasKind(name):
			case kind.GetRemoved():
				kinds = append(kinds, name)
			case sel.Journals:
				for journal := range kind.GetFormerJournals() {
					journals = append(journals, journal+" of kind "+name)
				}
			}
		}
	}
	for _, what := range slices.Sorted(slices.Values(journals)) {
		fmt.Fprintf(warnings, "WARNING: journal %s was removed, and is left out: to get what it still stores, export a backup with --from\n", oneLine(what))
	}
	return slices.Compact(slices.Sorted(slices.Values(kinds)))
}

// fromBackup exports a backup with its own schemas. This binary's stand in for those that it lacks.
func (c *exportCommand) fromBackup(ctx context.Context, std streams, kinds definers, sel export.Selection, w *export.Writer) error {
	return c.readBackup(ctx, std, c.From, func(ctx context.Context, cut *backup.Cut, files []string) error {
		history, err := apps.History(cut.Meta)
		if err != nil {
			return err
		}
		if len(history.Stored().GetPrograms()) == 0 {
			fmt.Fprintln(std.err, "WARNING: the backup holds no schemas, so its fields get the names that this binary gives them")
		}
		w.Types = func(kind string) stored.Types {
			return stored.Types{Types: protoregistry.GlobalTypes, History: history, Kind: kind}
		}
		return export.FromBackup(ctx, export.Backup{Files: files, Kinds: kinds.reading(history)}, sel, w)
	})
}
