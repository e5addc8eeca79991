package activation

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"writ/actors/apps/journal"
	"writ/actors/internal/admission"
	"writ/base/model"
	nodev1 "writ/proto/writ/node/v1"
)

// These constants limit one step of a batch job that converts an entity's data to the current message types.
// The step ends once it has read rewriteEntries table entries, or has written rewriteBytes bytes.
const (
	rewriteEntries = 256
	rewriteBytes   = 256 << 10
)

// upgrading returns a view of the tables in which every entry has its table's current type.
func upgrading(def *model.Definition, tables model.Entries) model.Entries {
	if len(def.TableUpgrades) == 0 {
		return tables
	}
	return journal.Reader(func(from, to string) (*model.Entry, error) {
		e, err := tables.First(from, to)
		if e == nil || err != nil {
			return nil, err
		}
		return upgraded(def, e)
	})
}

// upgraded converts a table entry that is stored with a former message type to its table's current type. It
// returns any other entry unchanged.
func upgraded(def *model.Definition, e *model.Entry) (*model.Entry, error) {
	table, _, _ := strings.Cut(e.Key, "\x00")
	u, former := def.TableUpgrades[table][e.Type]
	if !former {
		return e, nil
	}
	data, err := u.Apply(e.Data)
	if err != nil {
		return nil, fmt.Errorf("table %s: %w", table, err)
	}
	return &model.Entry{Key: e.Key, Type: string(u.To.Descriptor().FullName()), Data: data}, nil
}

// answerJob answers a call from a batch job when the call has nothing to commit. It first waits for a
// barrier, which confirms that the answer is based on the entity's current state.
func answerJob(a *activation, c *admission.Call, answer *nodev1.JobAnswer) {
	a.barrier(func(err error) { c.Answer(forwardJob(answer), asNotExecuted(err)) })
}

// rewrite does one step of a batch job that converts an entity's stored data from former message types to the
// current ones. A step converts the state and the next page of table entries. It needs no idempotency key,
// because repeating it changes nothing.
func (t *tables) rewrite(c *admission.Call, job *nodev1.JobCall) {
	a, answer := t.a, &nodev1.JobAnswer{}
	if a.purging.stateless {
		answerJob(a, c, answer)
		return
	}
	if err := a.checkCapacity(); err != nil {
		c.Refuse(err)
		return
	}
	stored, err := a.shard.Store.Entity(a.ref)
	if err != nil {
		c.Refuse(a.errRead("entity", err))
		return
	}
	handler := model.NewHandler(func(ctx *model.Run, _ proto.Message, job *nodev1.JobCall) error {
		next, err := t.upgradeEntries(ctx, string(job.GetNext()))
		answer.Next = []byte(next)
		if err != nil {
			ctx.Abort(err)
		}
		return nil
	})
	d := a.newDecision()
	if err := a.invoke(&d, a.ownInvocation(handler, job, "")); err != nil {
		a.commands.undecided(c, err, nil)
		return
	}
	// If no state is stored, the commit that creates the entity is in flight, and has the current type.
	answer.Changed = len(d.entries) > 0 || (stored.GetState() != nil && stored.GetState().GetType() != string(proto.MessageName(d.state)))
	if !answer.GetChanged() {
		answerJob(a, c, answer)
		return
	}
	if err = a.compose(&d); err == nil {
		err = a.commands.checkDiskCap(&d)
	}
	if err == nil && job.GetDryRun() {
		answerJob(a, c, answer)
	} else if err == nil {
		err = a.commit(&d, func(err error) { c.Answer(forwardJob(answer), err) })
	}
	if err != nil {
		a.commands.undecided(c, err, nil)
	}
}

// upgradeEntries converts one page of table entries from their table's former message types to its current
// one, and adds the results to the changes in ctx. It starts at the given key, and returns the key at which
// to continue, or "" at the end.
func (t *tables) upgradeEntries(ctx *model.Run, from string) (next string, err error) {
	a := t.a
	entries, bytes := min(rewriteEntries, a.cfg.Limits.Entries), rewriteBytes
	for _, table := range slices.Sorted(maps.Keys(a.def.TableUpgrades)) {
		for from = max(from, table+"\x00"); from < table+"\x01"; entries-- {
			if entries == 0 || bytes <= 0 {
				return from, nil
			}
			e, err := currentTables{a}.First(from, table+"\x01")
			if err != nil {
				return "", err
			}
			if e == nil {
				break
			}
			converted, err := upgraded(a.def, e)
			if err != nil {
				return "", err
			}
			if converted != e {
				ctx.SetEntry(converted)
				bytes -= len(converted.Key) + len(converted.Data)
			}
			from = e.Key + "\x00"
		}
	}
	return "", nil
}

// errDecode is wrapped in the error for an entity whose record was read, but whose state cannot be decoded.
var errDecode = errors.New("read its state")

// errLoad returns the error for a call whose entity could not be loaded. If the call comes from a batch job
// and the entity's state cannot be decoded, the error says so. The job can then report the entity as failed
// instead of waiting for it to load.
func (a *activation) errLoad(c *admission.Call) error {
	err := a.node.errUnread(a.loadErr)
	s, submits := c.Work.(*submit)
	_, rewrites := c.Work.(*nodev1.JobCall)
	if _, other := errors.AsType[*model.OtherStateError](a.loadErr); errors.Is(a.loadErr, errDecode) && !other && (rewrites || submits && s.dryRun) {
		return err.With(model.Unconvertible, "true")
	}
	return err
}
