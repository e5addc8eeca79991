package activation

import (
	"bytes"
	"cmp"
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"writ/actors/apps/journal"
	"writ/actors/internal/admission"
	"writ/base/fieldtype"
	"writ/base/model"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
	writv1 "writ/proto/writ/v1"
)

// These constants limit the number and the total size of the table changes that a repair's response lists.
const (
	listedChanges = 100
	listedBytes   = 256 << 10
)

// repair is an operator's request to replace an entity's data. It reaches the entity in the Work field of an
// admission.Call.
type repair struct {
	ifVersion *uint64                 // nil if the difference is only to be shown
	state     proto.Message           // nil if it is kept
	entries   map[string]*model.Entry // by key; nil if the tables are kept
	from, to  string                  // the range of the keys that entries replaces
	deletes   bool
}

// OpenRepair validates and decodes a request to replace an entity's data, and stores the result in c.Work.
func (n *Node) OpenRepair(c *admission.Call, req *nodev1.RepairEntityRequest) error {
	name := req.GetEntity()
	ref, def, err := n.CheckRef(name.GetTenant(), &writv1.EntityRef{Kind: name.GetKind(), Id: name.GetId()})
	switch {
	case err != nil:
		return err
	case def.Internal():
		return model.Errorf(model.Invalid, "kind %s is a part of Writ, and cannot be repaired", ref.Kind)
	case journal.Newest(def) != nil:
		return model.Errorf(model.Invalid, "kind %s is a read model, which is computed from journals: raise its revision to rebuild it", ref.Kind)
	case !req.GetReplaceTables() && len(req.GetEntries()) > 0:
		return model.Errorf(model.Invalid, "the request has table entries, but does not set replace_tables")
	case (req.GetDelete() || req.GetEntry() != nil) && (req.GetState() != nil || req.GetReplaceTables()), req.GetDelete() && req.GetEntry() != nil:
		return model.Errorf(model.Invalid, "give only one of a state, a table entry and a deletion")
	}
	r, entries := &repair{ifVersion: req.IfVersion, to: journal.Hidden, deletes: req.GetDelete()}, req.GetEntries()
	switch e := req.GetEntry(); {
	case r.deletes:
	case e != nil:
		if def.Tables[e.GetTable()] == nil {
			return model.Errorf(model.Invalid, "kind %s declares no table %.64q", ref.Kind, e.GetTable())
		}
		r.from = e.GetTable() + "\x00" + string(e.GetKey())
		r.to = r.from + "\x00"
		if e.GetValue() != nil {
			entries = append(entries, e)
		}
	default:
		if r.state, err = def.DecodeState(req.GetState().GetType(), req.GetState().GetData()); err == nil && !req.GetReplaceTables() {
			err = checkReadable(r.state)
		}
		if err != nil {
			return model.Errorf(model.Invalid, "kind %s cannot read the new state: %v", ref.Kind, err)
		}
	}
	if req.GetReplaceTables() || req.GetEntry() != nil {
		r.entries = map[string]*model.Entry{}
	}
	for _, e := range entries {
		if u, ok := def.TableUpgrades[e.GetTable()][e.GetValue().GetType()]; ok {
			data, err := u.Apply(e.GetValue().GetData())
			if err != nil {
				return model.Errorf(model.Invalid, "an entry of table %q cannot be converted: %v", e.GetTable(), err)
			}
			e = &nodev1.TableEntry{Table: e.GetTable(), Key: e.GetKey(), Value: &recordv1.Payload{Type: string(u.To.Descriptor().FullName()), Data: data}}
		}
		if err := checkRepairedEntry(def, e, req.GetReplaceTables()); err != nil {
			return err
		}
		key := e.GetTable() + "\x00" + string(e.GetKey())
		r.entries[key] = &model.Entry{Key: key, Type: e.GetValue().GetType(), Data: e.GetValue().GetData()}
	}
	c.Ref, c.Work, c.Size = ref, r, int64(proto.Size(req))
	return nil
}

// checkRepairedEntry refuses an entry that no handler of the kind could have written.
func checkRepairedEntry(def *model.Definition, e *nodev1.TableEntry, fromBackup bool) error {
	table, value := e.GetTable(), e.GetValue()
	if table == "" || table >= journal.Hidden || strings.Contains(table, "\x00") || value.GetType() == "" || len(table)+len(e.GetKey()) > maxRepairedKey {
		return model.Errorf(model.Invalid, "an entry of table %.64q has an invalid table name or key, or no value", table)
	}
	declared := def.Tables[table]
	if declared == nil {
		return nil
	}
	if want := string(declared.Descriptor().FullName()); value.GetType() != want {
		return model.Errorf(model.Invalid, "table %q holds %s, but the new entries are %.128s", table, want, value.GetType())
	}
	m := declared.New().Interface()
	err := proto.Unmarshal(value.GetData(), m)
	if err == nil && !fromBackup {
		err = checkReadable(m)
	}
	if err != nil {
		return model.Errorf(model.Invalid, "an entry of table %q cannot be read: %v", table, err)
	}
	return nil
}

// checkReadable refuses a value that does not fit the declared type of its field. Data from a backup is
// exempt, because the operator can correct it only once it is restored.
func checkReadable(m proto.Message) error { return fieldtype.Error(fieldtype.CheckStored(m)) }

// maxRepairedKey limits the combined length of a table's name and an entry's key in a repair. Every key that
// a handler can write is shorter, so the limit only keeps a malformed request from reaching the shard file.
const maxRepairedKey = 2048

// run commits the repair. If the request has no expected version, it is a dry run that only reports what the
// repair would change.
func (r *repair) run(a *activation, c *admission.Call) {
	d := a.newDecision()
	res, err := r.plan(a, &d)
	if err == nil && r.ifVersion != nil {
		res.Repaired, res.Version = true, a.current.version+1
		if err = a.commit(&d, func(err error) { c.Answer(res, err) }); err == nil {
			return
		}
	}
	// The answer was computed from the entity's uncommitted state, so wait for the commits in flight.
	a.barrier(func(failed error) { c.Answer(res, cmp.Or(asNotExecuted(failed), err)) })
}

// plan composes the decision that replaces the entity's data, and returns the response.
func (r *repair) plan(a *activation, d *decision) (*nodev1.RepairEntityResponse, error) {
	if r.ifVersion != nil && *r.ifVersion != a.current.version {
		return nil, model.Errorf(model.VersionMismatch, "the entity is at version %d, not %d: review the difference again", a.current.version, *r.ifVersion)
	}
	if err := a.checkCapacity(); err != nil {
		return nil, err
	}
	if r.state == nil && a.purging.stateless {
		return nil, model.Errorf(model.Invalid, "the entity does not exist")
	}
	if r.deletes {
		if err := a.sagas.checkNoneOpen(); err != nil {
			return nil, err
		}
	}
	res := &nodev1.RepairEntityResponse{Version: a.current.version}
	changed, err := r.changedEntries(a, res)
	if err == nil && !a.purging.stateless {
		res.StateBefore = &recordv1.Payload{Type: string(proto.MessageName(a.current.state)), Schema: a.def.Schema()}
		res.StateBefore.Data, err = proto.MarshalOptions{Deterministic: true}.Marshal(a.current.state) // encode would refuse bad JSON
	}
	if err != nil {
		return nil, err
	}
	// Run a handler that only sets the state, so that indexes and journals are maintained as for a command.
	handler := model.NewHandler(func(c *model.Run, state proto.Message, _ *nodev1.RepairEntityRequest) error {
		if r.deletes {
			c.Delete()
		} else if r.state != nil {
			proto.Reset(state)
			proto.Merge(state, r.state)
		}
		return nil
	})
	if err := a.invoke(d, a.ownInvocation(handler, &nodev1.RepairEntityRequest{}, "")); err != nil {
		return nil, err
	}
	d.entries = append(changed, d.entries...)
	if err := a.compose(d); err != nil {
		return nil, err
	}
	if !r.deletes {
		res.StateAfter = d.record.GetMutations()[0].GetValue()
	}
	return res, nil
}

// changedEntries returns the writes that make the entity's tables match the repair request. It also describes
// them in the response, within the limits listedChanges and listedBytes. It leaves out the hidden tables,
// which hold the journals.
func (r *repair) changedEntries(a *activation, res *nodev1.RepairEntityResponse) (changed []*model.Entry, err error) {
	if r.entries == nil {
		return nil, nil
	}
	listed := 0
	change := func(before, after *model.Entry) {
		changed = append(changed, after)
		listed += len(before.Data) + len(after.Data)
		if len(changed) <= listedChanges && listed <= listedBytes {
			table, key, _ := strings.Cut(after.Key, "\x00")
			res.Entries = append(res.Entries, &nodev1.EntryChange{Table: table, Key: []byte(key), Before: entryPayload(before), After: entryPayload(after)})
		}
	}
	missing := maps.Clone(r.entries)
	for from := r.from; len(changed) <= a.cfg.Limits.Entries; {
		stored, err := currentTables{a}.First(from, r.to)
		if err != nil {
			return nil, err
		}
		if stored == nil {
			for _, key := range slices.Sorted(maps.Keys(missing)) {
				change(&model.Entry{}, missing[key])
			}
			break
		}
		switch wanted := missing[stored.Key]; {
		case wanted == nil:
			change(stored, &model.Entry{Key: stored.Key})
		case wanted.Type != stored.Type || !bytes.Equal(wanted.Data, stored.Data):
			change(stored, wanted)
		}
		delete(missing, stored.Key)
		from = stored.Key + "\x00"
	}
	res.ChangedEntries = uint64(len(changed))
	return changed, nil
}

// entryPayload returns the value of a table entry, or nil if the entry stands for a deletion.
func entryPayload(e *model.Entry) *recordv1.Payload {
	if e.Type == "" {
		return nil
	}
	return &recordv1.Payload{Type: e.Type, Data: e.Data}
}
