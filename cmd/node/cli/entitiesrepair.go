package cli

import (
	"context"
	"errors"
	"fmt"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"writ/base/commandjson"
	"writ/base/model"
	"writ/base/textutil"
	"writ/internal/api/auth"
	"writ/internal/services/backup"
	"writ/internal/tools/adminclient"
	"writ/internal/tools/export"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
)

// maxRepairBytes limits the data that a repair takes from a backup, so that it fits into one request.
const maxRepairBytes = 3 << 20

// entitiesRepairCommand replaces or deletes the data of one entity.
type entitiesRepairCommand struct {
	tenantTarget `embed:""`
	entityFlags  `embed:""`

	State       string  `xor:"source" placeholder:"JSON" help:"The whole new state. Fields that it leaves out are cleared. The tables are kept."`
	StateFile   string  `xor:"source" placeholder:"FILE" help:"Like --state, but read the state from a file. Use - for standard input."`
	From        string  `xor:"source" placeholder:"PLACE" help:"Take the state and the tables from a backup: a directory, or s3://BUCKET/PREFIX."`
	Delete      bool    `xor:"source" help:"Delete the entity with its tables and timers, without running a handler."`
	Table       *string `and:"entry" placeholder:"NAME" help:"With --entry: apply --state, --state-file or --delete to one entry of this table instead of to the entity."`
	Entry       *string `and:"entry" placeholder:"KEY" help:"The key of the entry in --table."`
	Backup      *string `xor:"point" placeholder:"ID" help:"With --from: ID of a backup, from \"writ backup list\". Default: the latest state, including the archived log."`
	At          *string `xor:"point" placeholder:"TIME" help:"With --from: use the latest restore point that contains nothing after this time, e.g. 2026-03-01T14:30:00Z."`
	KeyFile     string  `env:"WRIT_BACKUP_KEY_FILE" placeholder:"FILE" help:"With --from: file with the secret key, if the backup is encrypted."`
	Scratch     string  `placeholder:"DIR" help:"With --from: directory in which the shards are temporarily unpacked, unencrypted. Default: the system's temporary directory."`
	IfVersion   *uint64 `placeholder:"N" help:"Commit the repair if the entity is at this version. Without it, the difference is shown and nothing is changed."`
	changeFlags `embed:""`
}

// Validate refuses flags that would be ignored.
func (c *entitiesRepairCommand) Validate() error {
	switch {
	case c.State == "" && c.StateFile == "" && c.From == "" && !c.Delete:
		return errors.New("give the new state with --state or --state-file, or a backup with --from, or --delete")
	case c.Table != nil && c.From != "":
		return errors.New("--from replaces all tables: leave out --table and --entry")
	case c.From == "" && (c.Backup != nil || c.At != nil || c.Scratch != ""):
		return errors.New("--backup, --at and --scratch require --from")
	case c.From != "" && c.IfVersion != nil && c.Backup == nil && c.At == nil:
		return errors.New("give --backup or --at, and review that difference: the backup's latest state may change between the review and the repair")
	}
	return nil
}

func (c *entitiesRepairCommand) permit(id auth.Identity) error {
	ref := &recordv1.Ref{Tenant: id.Tenant}
	return id.AllowMethod(nodev1.AdminService_RepairEntity_FullMethodName, &nodev1.RepairEntityRequest{Entity: ref, IfVersion: new(uint64)})
}

func (c *entitiesRepairCommand) change(ctx context.Context, std streams, admin nodev1.AdminServiceClient) (any, error) {
	cluster, types := c.cluster, c.cluster.Schemas(ctx).Of(c.Kind)
	cl, err := cluster.Client()
	if err != nil {
		return nil, err
	}
	if c.DryRun {
		c.IfVersion = nil
	}
	tenant, err := cluster.TenantOr(ctx, cluster.Tenant)
	if err != nil {
		return nil, err
	}
	req := &nodev1.RepairEntityRequest{Entity: &recordv1.Ref{Tenant: tenant, Kind: c.Kind, Id: c.ID}, IfVersion: c.IfVersion}
	if c.From != "" {
		if err := c.readBackup(ctx, std, req); err != nil {
			return nil, err
		}
	} else if !c.Delete {
		kinds, schemas, _, err := currentKinds(ctx, std.err, cluster)
		if err != nil {
			return nil, err
		}
		types = schemas.Of(c.Kind)
		if req.State, err = c.parseState(kinds[c.Kind], types); err != nil {
			return nil, err
		}
	}
	if c.Table != nil {
		req.Entry = &nodev1.TableEntry{Table: *c.Table, Key: []byte(*c.Entry), Value: req.GetState()}
		req.State = nil
	} else {
		req.Delete = c.Delete
	}
	c.doubtNamedTenant(ctx, std, cl, c.Kind, c.IfVersion == nil || *c.IfVersion == 0)
	res, err := admin.RepairEntity(ctx, req)
	if err != nil {
		return nil, err
	}
	if res.GetStateBefore() == nil {
		c.noteAssumedTenant(ctx, cluster.Tenant)
	}
	printDifference(std.out, types, res)
	if req.GetDelete() {
		fmt.Fprintln(std.out, "  this deletes the entity with its tables, journals and timers")
	}
	if res.GetRepaired() {
		_, err = fmt.Fprintf(std.out, "repaired: the entity is at version %d\n", res.GetVersion())
	} else {
		if res.GetVersion() == 0 {
			fmt.Fprintf(std.err, "warning: %s has not received any command or event yet; check the ID\n", oneLine(nameOf(req.GetEntity())))
		}
		_, err = fmt.Fprintf(std.out, "nothing was changed: to repair the entity, add --if-version %d\n", res.GetVersion())
	}
	return res, err
}

// parseState encodes the given state or table entry as the message that the deployed kind stores.
func (c *entitiesRepairCommand) parseState(kind *nodev1.KindSchema, types *adminclient.Types) (*recordv1.Payload, error) {
	name := kind.GetState()
	if name == "" {
		return nil, usage("the cluster has no kind %q", c.Kind)
	}
	if c.Table != nil {
		name = kind.GetOptions().GetTables()[*c.Table]
		if name == "" {
			return nil, usage("kind %s declares no table %q", c.Kind, *c.Table)
		}
	}
	resolver := types.Stored()
	deployed, err := resolver.FindMessageByName(protoreflect.FullName(name))
	if err != nil {
		return nil, err
	}
	flag, text := "--state", []byte(c.State)
	if c.StateFile != "" {
		flag = "--state-file"
		if text, err = readObject(c.StateFile); err != nil {
			return nil, usage("--state-file: %w", err)
		}
	}
	state := deployed.New().Interface()
	if err := commandjson.Unmarshal(protojson.UnmarshalOptions{Resolver: resolver}, text, state); err != nil {
		return nil, usage("%s is not a %s: %v", flag, name, err)
	}
	data, err := proto.MarshalOptions{Deterministic: true}.Marshal(state)
	return &recordv1.Payload{Type: name, Data: data}, err
}

// readObject reads a JSON object from a file, or from standard input if the path is "-".
func readObject(path string) ([]byte, error) {
	text, err := readJSON(path)
	if err != nil {
		return nil, err
	}
	return textutil.JSONObject(text)
}

// readBackup adds the entity's state and tables from the backup to the request.
func (c *entitiesRepairCommand) readBackup(ctx context.Context, std streams, req *nodev1.RepairEntityRequest) error {
	return unpackBackup(ctx, std, &backupPoint{backupPlace{c.From}, c.KeyFile, c.Backup, c.At}, c.Scratch, func(_ context.Context, cut *backup.Cut, files []string) (err error) {
		req.Origin, req.ReplaceTables = fmt.Sprintf("backup %s, cut at %s", cut.ID, cut.Until.Format(backup.TimeLayout)), true
		req.State, req.Entries, err = export.ReadEntity(files, model.RefOf(req.GetEntity()), maxRepairBytes)
		return err
	})
}

// unpackBackup unpacks a backup into a temporary directory, and calls the function "read" with the paths of
// its shard files.
func unpackBackup(ctx context.Context, std streams, from *backupPoint, scratch string, read func(ctx context.Context, cut *backup.Cut, files []string) error) error {
	progress := newTracker(std.err)
	archive, point, err := from.open(ctx, progress)
	if err != nil {
		return err
	}
	return inScratch(ctx, scratch, "writ-export-", func(ctx context.Context, dir string) error {
		cut, err := archive.Materialise(ctx, point, dir, progress.follow)
		if err != nil {
			return err
		}
		fmt.Fprintf(std.err, "reading backup %s, cut at %s\n", cut.ID, cut.Until.Format(backup.TimeLayout))
		var files []string
		for _, s := range cut.Shards {
			files = append(files, backup.ShardPath(dir, s.Shard))
		}
		return read(ctx, cut, files)
	})
}
