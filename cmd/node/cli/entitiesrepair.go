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

	State        string  `xor:"source" placeholder:"JSON" help:"The whole new state. Fields that it leaves out are cleared. The tables are kept."`
	StateFile    string  `xor:"source" placeholder:"FILE" help:"Like --state, but read the state from a file. Use - for standard input."`
	From         string  `xor:"source" placeholder:"PLACE" help:"Take the state and the tables from a backup: a directory, or s3://BUCKET/PREFIX."`
	Delete       bool    `xor:"source" help:"Delete the entity with its tables and timers, without running a handler."`
	Table        *string `and:"entry" placeholder:"NAME" help:"With --entry: apply --state, --state-file or --delete to one entry of this table instead of to the entity."`
	Entry        *string `and:"entry" placeholder:"KEY" help:"The key of the entry in --table."`
	backupReader `embed:""`
	IfVersion    *uint64 `placeholder:"N" help:"Commit the repair if the entity is at this version. Without it, the difference is shown and nothing is changed."`
	changeFlags  `embed:""`
}

// Validate refuses flags that would be ignored.
func (c *entitiesRepairCommand) Validate() error {
	switch {
	case c.State == "" && c.StateFile == "" && c.From == "" && !c.Delete:
		return errors.New("give the new state with --state or --state-file, or a backup with --from, or --delete")
	case c.Table != nil && c.From != "":
		return errors.New("--from replaces all tables: leave out --table and --entry")
	case c.From != "" && c.IfVersion != nil && c.Backup == nil && c.At == nil:
		return errors.New("give --backup or --at, and review that difference: the backup's latest state may change between the review and the repair")
	}
	return nil
}

func (c *entitiesRepairCommand) permit(id auth.Identity) error {
	ref := &recordv1.Ref{Tenant: id.Tenant}
	return id.AllowMethod(nodev1.AdminService_RepairEntity_FullMethodName, &nodev1.RepairEntityRequest{Entity: ref, IfVersion: new(uint64)})
}

func (c *entitiesRepairCommand) change(ctx context.Context, std streams) (any, error) {
	req, err := c.request(ctx, std)
	if err != nil {
		return nil, err
	}
	c.doubtNamedTenant(ctx, std, c.Kind, c.preview || c.IfVersion == nil || *c.IfVersion == 0)
	return perform(ctx, &c.changeFlags, adminclient.PlanRequest(c.admin.RepairEntity, req), func(res *nodev1.RepairEntityResponse) {
		if res.GetStateBefore() == nil {
			c.noteAssumedTenant(ctx, c.cluster.Tenant)
		}
		printRepair(std, c.schemas.Of(c.Kind), req, res)
	})
}

// request returns the repair that the flags describe.
func (c *entitiesRepairCommand) request(ctx context.Context, std streams) (*nodev1.RepairEntityRequest, error) {
	tenant, err := c.cluster.TenantOr(ctx, c.cluster.Tenant)
	if err != nil {
		return nil, err
	}
	req := &nodev1.RepairEntityRequest{Entity: &recordv1.Ref{Tenant: tenant, Kind: c.Kind, Id: c.ID}, IfVersion: c.IfVersion}
	if c.From != "" {
		return req, c.readBackup(ctx, std, c.From, func(_ context.Context, cut *backup.Cut, files []string) (err error) {
			req.Origin, req.ReplaceTables = fmt.Sprintf("backup %s, cut at %s", cut.ID, cut.Until.Format(backup.TimeLayout)), true
			req.State, req.Entries, err = export.ReadEntity(files, model.RefOf(req.GetEntity()), maxRepairBytes)
			return err
		})
	}
	var value *recordv1.Payload
	if !c.Delete {
		value, err = c.parseState(ctx, std)
	}
	if c.Table != nil {
		req.Entry = &nodev1.TableEntry{Table: *c.Table, Key: []byte(*c.Entry), Value: value}
	} else {
		req.State, req.Delete = value, c.Delete
	}
	return req, err
}

// parseState encodes the given state or table entry as the message that the deployed kind stores.
func (c *entitiesRepairCommand) parseState(ctx context.Context, std streams) (*recordv1.Payload, error) {
	kinds, schemas, _, err := currentKinds(ctx, std.err, c.cluster)
	if err != nil {
		return nil, err
	}
	c.schemas = schemas // the difference is shown with the same types
	name := kinds[c.Kind].GetState()
	if name == "" {
		return nil, usage("the cluster has no kind %q", c.Kind)
	}
	if c.Table != nil {
		name = kinds[c.Kind].GetOptions().GetTables()[*c.Table]
		if name == "" {
			return nil, usage("kind %s declares no table %q", c.Kind, *c.Table)
		}
	}
	resolver := schemas.Of(c.Kind).Stored()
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
