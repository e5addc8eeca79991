package schema

import (
	"cmp"

	"google.golang.org/protobuf/reflect/protoreflect"

	"writ/base/record"
	nodev1 "writ/proto/writ/node/v1"
)

// CountSkipped is the value of Cluster.Uncounted if the user has asked not to count the stored data.
const CountSkipped = "the count was skipped"

// Cluster holds what [Cluster.Judge] needs to know about a cluster.
type Cluster struct {
	History *History
	// Previous describes the app's version before the deployed one, to whose names and windows a deploy may return. It may be nil.
	Previous *nodev1.ProgramHistory
	// Format is the cluster's active format.
	Format uint32
	// Contract holds the cluster's idempotency windows.
	Contract *nodev1.Contract
	// Stored holds the counts of stored states, table entries and journal entries, by kind. It is valid only
	// if the field Uncounted is "".
	Stored map[string]*nodev1.KindStorage
	// Uncounted is the reason why the stored data was not counted, or "" if it was.
	Uncounted string
	// Message returns a message that the history lacks as the deployed binary defines it, or nil if that binary
	// lacks it too. The function may be nil.
	Message func(protoreflect.FullName) (protoreflect.MessageDescriptor, error)
	// CheckValues finds the stored values of some kinds that do not fit the descriptors of a [Version], or returns
	// why it could not. The function may be nil.
	CheckValues func(descriptors []byte, kinds []string) (found *nodev1.BadValues, unchecked string, err error)
	// OtherLibrary is set if only one of an app's two versions comes from a library that reports the types of
	// fields.
	OtherLibrary bool

	// ListedPerShard is the number of timers or waiting events that were read from a shard that has more. It
	// is 0 if all were read.
	ListedPerShard int
	// HiddenJobs is the number of unfinished jobs whose command's fields could not be read.
	HiddenJobs int
	// AnonymousJobs is set if the report must neither name jobs and their tenants, nor quote their commands.
	AnonymousJobs bool
	// Sagas counts the open sagas. SagasUnread is set if the token may not list them.
	Sagas       []*nodev1.SagaCount
	SagasUnread bool

	waiting map[waitingType]Amount
	jobs    []*nodev1.JobSpec
}

// mayHave reports whether data of some sort is stored, given its count.
func (c *Cluster) mayHave(counted Amount) bool { return counted != Amount{} || c.Uncounted != "" }

// AddJob adds a job that has not finished.
func (c *Cluster) AddJob(job *nodev1.JobSpec) {
	c.jobs = append(c.jobs, job)
	if job.GetCommand() != nil {
		c.count(waitingType{message: string(job.GetCommand().MessageName()), kind: job.GetKind(), command: true}, Amount{Jobs: 1})
	}
}

func (c *Cluster) count(of waitingType, amount Amount) {
	if c.waiting == nil {
		c.waiting = map[waitingType]Amount{}
	}
	c.waiting[of] = c.waiting[of].plus(amount)
}

// waitingType is a key for counting timers and waiting events: a message type, the kind that will handle it,
// and the kind that sent it.
type waitingType struct {
	message, kind, sender string
	command               bool
}

// Waiting returns the counts that [Cluster.AddWaiting] has made, in any order.
func (c *Cluster) Waiting() (counts []*nodev1.WaitingCount) {
	for t, n := range c.waiting {
		counts = append(counts, &nodev1.WaitingCount{Message: t.message, Kind: t.kind, Sender: t.sender, Command: t.command, Timers: n.Timers, Events: n.Events})
	}
	return counts
}

// AddCounts adds the result of [Cluster.Waiting] for one shard.
func (c *Cluster) AddCounts(counts []*nodev1.WaitingCount) {
	for _, n := range counts {
		c.count(waitingType{n.GetMessage(), n.GetKind(), n.GetSender(), n.GetCommand()}, Amount{Timers: n.GetTimers(), Events: n.GetEvents()})
	}
}

// AddWaiting counts timers and waiting events by the handler that they need. The field Sagas covers those of sagas.
func (c *Cluster) AddWaiting(timers []*nodev1.TimerInfo, events []*nodev1.OutboxRow) {
	for _, t := range timers {
		switch record.RoleOf(t.GetName(), t.GetTimer()) {
		case record.Schedule: // a deploy replaces it
		case record.OpenSaga, record.EndedSaga, record.KeyClaim:
		case record.OrdinaryTimer, record.PendingReply, record.PostponedRequest:
			if t.GetTimer().GetReply().GetSaga() != "" {
				continue
			}
			to := t.GetTimer().GetDestination()
			of := waitingType{t.GetTimer().GetMessage().GetType(), cmp.Or(to, t.GetEntity()).GetKind(), t.GetEntity().GetKind(), to == nil || t.GetTimer().GetRequest().GetCommand()}
			c.count(of, Amount{Timers: max(1, t.GetCount())})
		}
	}
	for _, e := range events {
		row := e.GetRow()
		if event := row.GetEvent(); event != nil && row.GetAnswers().GetSaga() == "" && row.GetRequest().GetControl() == nil { // a skipped event has no payload
			of := waitingType{event.GetType(), row.GetDestination().GetKind(), row.GetSource().GetKind(), row.GetRequest().GetCommand()}
			c.count(of, Amount{Events: 1})
		}
	}
}
