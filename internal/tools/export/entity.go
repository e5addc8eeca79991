package export

import (
	"errors"
	"fmt"
	"strings"

	"writ/actors/apps/journal"
	"writ/base/model"
	"writ/persistence"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
)

// ReadEntity returns the state and the table entries that the verified shard files of a backup hold for one entity.
// It fails if they are larger than maxBytes.
func ReadEntity(files []string, ref model.Ref, maxBytes int) (state *recordv1.Payload, entries []*nodev1.TableEntry, err error) {
	for _, file := range files {
		store, err := persistence.ReopenOrphan(file)
		if err != nil {
			return nil, nil, err
		}
		state, entries, err = readEntity(store, ref, maxBytes)
		if err = errors.Join(err, store.Close()); err != nil || state != nil {
			return state, entries, err
		}
	}
	return nil, nil, fmt.Errorf("the backup has no state of %s: check the tenant and the ID, or choose another time with --at", ref)
}

func readEntity(store persistence.Orphan, ref model.Ref, maxBytes int) (*recordv1.Payload, []*nodev1.TableEntry, error) {
	rec, err := store.Entity(ref)
	if err != nil || rec.GetDeleted() || rec.GetState() == nil {
		return nil, nil, err
	}
	var entries []*nodev1.TableEntry
	for from, size := "", len(rec.GetState().GetData()); size <= maxBytes; {
		e, err := store.FirstEntry(ref, from, journal.Hidden)
		if err != nil || e == nil {
			return rec.GetState(), entries, err
		}
		table, key, _ := strings.Cut(e.Key, "\x00")
		entries = append(entries, &nodev1.TableEntry{Table: table, Key: []byte(key), Value: &recordv1.Payload{Type: e.Type, Data: e.Data}})
		from, size = e.Key+"\x00", size+len(e.Key)+len(e.Type)+len(e.Data)
	}
	return nil, nil, fmt.Errorf(`the state and tables of %s exceed the %d bytes that one repair can carry: read them with "writ export --from", and correct the entity with commands`, ref, maxBytes)
}
