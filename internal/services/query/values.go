package query

import (
	"context"
	"fmt"
	"strings"

	"google.golang.org/protobuf/reflect/protoreflect"

	"writ/actors/apps/journal"
	"writ/actors/apps/saga"
	"writ/actors/apps/schema"
	"writ/base/fieldtype"
	"writ/base/model"
	"writ/base/record"
	"writ/base/wire"
	"writ/internal/api/route"
	"writ/persistence"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
	"writ/sharding"
)

// checkValues finds the stored values of a kind that do not fit the declarations in the request's descriptors.
func (s *Service) checkValues(ctx context.Context, shards sharding.Map, req *nodev1.CountStoredRequest) (*nodev1.CountStoredResponse, error) {
	all := &nodev1.BadValues{}
	parts, err := route.AllShards(ctx, shards, func(ctx context.Context, shard uint32) (*nodev1.BadValues, error) {
		found := &nodev1.BadValues{}
		for at := new(nodev1.UsagePlace); at != nil; {
			step := &nodev1.SearchRequest_Stored{Stored: &nodev1.SearchStored{Request: req, After: at}}
			res, err := s.ask(ctx, &nodev1.SearchRequest{Shard: shard, Leader: true, Call: step})
			if err != nil {
				return nil, err
			}
			schema.AddBadValues(found, res.GetStored().GetBadValues())
			at = res.GetStored().GetNext()
		}
		return found, nil
	})
	for _, part := range parts {
		schema.AddBadValues(all, part)
	}
	return &nodev1.CountStoredResponse{BadValues: all}, err
}

// checkPart checks the values of the next few entities of a shard.
func checkPart(store *persistence.Store, req *nodev1.SearchStored) (*nodev1.StoredPart, *scan, error) {
	messages, err := schema.Messages(req.GetRequest().GetDescriptors())
	if err != nil {
		return nil, nil, model.Errorf(model.Invalid, "%.256v", err)
	}
	values := &valueScan{scanFrom(store, req.GetAfter()), messages, &nodev1.BadValues{}}
	next, err := values.run(req.GetRequest().GetKind(), values)
	return &nodev1.StoredPart{BadValues: values.found, Next: next}, values.scan, err
}

const (
	// inTimers begins a scan's position once it has passed an entity's tables. It sorts after all their keys.
	inTimers = "\xff\xff"
	// bytesPerItem is the number of decoded bytes that count like one more item of a scan.
	bytesPerItem = 512
	timersAtOnce = 16
)

// valueScan checks the states, table entries, journal entries and timers of entities.
type valueScan struct {
	*scan
	messages map[protoreflect.FullName]protoreflect.MessageDescriptor
	found    *nodev1.BadValues
}

func (s *valueScan) entity(e scannedEntity) error {
	if e.deleted {
		return nil
	}
	stored, err := s.store.Entity(s.at)
	s.check("state", "", stored.GetState().GetType(), stored.GetState().GetData())
	return err
}

func (s *valueScan) tables() (done bool, err error) {
	for s.entry = max(s.entry, "\x00"); s.entry != "" && err == nil; s.scanned++ {
		switch {
		case s.scanned >= maxScanned:
			return false, nil
		case s.entry < inTimers:
			err = s.nextEntry()
		default:
			err = s.nextTimers()
		}
	}
	return err == nil, err
}

func (s *valueScan) nextEntry() error {
	e, err := s.store.FirstEntry(s.at, s.entry, inTimers)
	if e == nil {
		s.entry = inTimers
		return err
	}
	s.entry = e.Key + "\x00"
	if table, key, _ := strings.Cut(e.Key, "\x00"); table < journal.Hidden {
		s.check("table "+table, key, e.Type, e.Data)
	} else if name, sequence, entry := journal.EntryIn(e); entry != nil {
		s.check("journal "+name, fmt.Sprint(sequence), entry.GetType(), entry.GetData())
	}
	return nil
}

func (s *valueScan) nextTimers() error {
	after := strings.TrimPrefix(s.entry, inTimers)
	s.entry = ""
	next, err := s.store.TimersWhere(s.at, after, timersAtOnce, record.TimerRole.HoldsWork, func(_ string, _ model.Ref, name string, t *recordv1.Timer) {
		if record.RoleOf(name, t) != record.Schedule { // a deploy replaces those
			s.check("timer", name, t.GetMessage().GetType(), t.GetMessage().GetData())
		}
		for _, p := range saga.Messages(t.GetSaga()) {
			s.check("saga", t.GetSaga().GetId(), p.GetType(), p.GetData())
		}
	})
	if next != "" {
		s.entry = inTimers + next
	}
	return err
}

// check adds the bad values of one message. The comparison of the schemas reports a message that cannot be decoded.
func (s *valueScan) check(place, key, message string, data []byte) {
	s.scanned += len(data) / bytesPerItem
	d := s.messages[protoreflect.FullName(message)]
	if d == nil {
		return
	}
	m, err := wire.Read(d, data)
	if err != nil {
		return
	}
	for _, v := range fieldtype.CheckStored(m) {
		if field := string(v.Field.FullName()); !schema.IsRemoved(v.Field) {
			schema.AddBadValues(s.found, &nodev1.BadValues{Counts: map[string]uint64{field: 1}, Examples: []*nodev1.BadValue{{
				Tenant: s.at.Tenant, Kind: s.at.Kind, Id: s.at.ID, Place: place, Key: []byte(key), Field: field, Problem: v.String(),
			}}})
		}
	}
}
