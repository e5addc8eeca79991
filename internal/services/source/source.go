package source

import (
	"cmp"
	"context"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"

	"writ/base/model"
	"writ/base/rpc"
	"writ/connectors"
	"writ/internal/api/gateway"
	nodev1 "writ/proto/writ/node/v1"
	sourcev1 "writ/proto/writ/source/v1"
	writv1 "writ/proto/writ/v1"
)

// Config holds the dependencies of [Sources]. All fields must be set.
type Config struct {
	// Registry must come from [Readers.NewRegistry].
	Registry *model.Registry
	// Service executes the commands of webhooks, and Forwarder routes the calls to intakes.
	Service   *gateway.EntityService
	Forwarder gateway.Forwarder
	// Meta returns the state of the meta group, or nil until this node has caught up with it.
	Meta func() *nodev1.MetaState
	// Leads tells whether this node leads an entity's shard. It may be wrong for a while.
	Leads   func(model.Ref) bool
	Window  func(*nodev1.Contract, *model.Definition) time.Duration
	Readers Readers
	Secrets connectors.Secrets
	Limits  Limits
	Logger  *slog.Logger
	// Clock is the node's trusted time. The default is time.Now.
	Clock func() time.Time
}

// Readers open the topics and tables that sources read. They are passed in, so that the test kit, which runs only
// webhooks, does not compile the drivers of Kafka and PostgreSQL into every user's tests.
type Readers struct {
	Kafka, Postgres OpenReader
	// PostgresByTxid serves definitions whose "version" is 1.
	PostgresByTxid OpenReader
}

// OpenReader checks the settings of a topic or a table, and returns its reader. It does no I/O.
type OpenReader func(settings []byte, secrets connectors.Secrets) (connectors.Reader, error)

// Limits holds the runtime's limits on one command and its effects. A source sends each batch of records to
// its intake as one command, so a batch must stay within these limits.
type Limits struct {
	// Message is the maximum size of a command or event, and ID is that of an entity's id. Both are in bytes.
	Message, ID int
	// Rows is the number of events that one command may emit. Entries is the number of table entries that it
	// may change, or 0 for no limit.
	Rows, Entries int
}

// record returns the maximum size of one source record in bytes, which is a quarter of l.Message. A batch
// also takes no more records once it exceeds that size. The rest of l.Message is for the batch's last record,
// which the batch may hold twice: translated into a command, and in its original form.
func (l Limits) record() int { return l.Message / 4 }

// batch returns the maximum number of records in a batch.
func (l Limits) batch() int {
	const maxRecords, entriesPerRecord = 500, 16
	return max(1, min(maxRecords, l.Rows, cmp.Or(l.Entries, maxRecords*entriesPerRecord)/entriesPerRecord))
}

// Sources runs all sources on one node. It is safe for concurrent use.
type Sources struct {
	cfg      Config
	webhooks *prometheus.CounterVec
	refusals refusals
	parsed   sync.Map // name → parsed
	caughtUp sync.Map // set of the names of sources that were read to their end
	backlogs sync.Map // name → *backlog
}

type parsed struct {
	stored     *nodev1.Definition
	format     uint32 // the active format, on which parsing depends
	definition *definition
	kinds      *model.Snapshot
}

// New returns a node's Sources. It reads nothing until [Sources.Run] is called.
func New(cfg Config) *Sources {
	if cfg.Clock == nil {
		cfg.Clock = time.Now
	}
	return &Sources{cfg: cfg, webhooks: newWebhookCounter()}
}

// definition returns the parsed definition of a stored source, from a cache if possible.
func (s *Sources) definition(state *nodev1.MetaState, name string) (*definition, error) {
	stored := state.GetSources()[name]
	kinds, active := s.cfg.Registry.Load(), s.cfg.Meta().GetActiveFormat()
	cached, _ := s.parsed.Load(name)
	if p, ok := cached.(parsed); ok && p.stored.GetJson() == stored.GetJson() && p.stored.GetCreatedFormat() == stored.GetCreatedFormat() &&
		p.stored.GetRefusesExposure() == stored.GetRefusesExposure() && p.format == active && p.kinds == kinds {
		return p.definition, nil
	}
	d, err := s.parse(state, name, s.Declarations().Complete(name, stored.GetJson()))
	if err == nil {
		if sender, ok := d.reader.(connectors.CredentialSender); ok && stored.GetRefusesExposure() {
			sender.RefuseExposure()
		}
		s.parsed.Store(name, parsed{stored, active, d, kinds})
	}
	return d, err
}

// find returns the meta group's state, or an error if the named source is not defined in it.
func (s *Sources) find(name string) (*nodev1.MetaState, error) {
	state := s.cfg.Meta()
	if state == nil {
		return nil, errStarting()
	}
	if state.GetSources()[name] == nil {
		return nil, model.Errorf(model.Invalid, "source %.64q is not defined; defined: [%s]", name, strings.Join(slices.Sorted(maps.Keys(state.GetSources())), ", "))
	}
	return state, nil
}

func errStarting() error { return model.Errorf(model.NotExecuted, "the node is starting: try again") }

// callTimeout bounds a call to an entity.
const callTimeout = 30 * time.Second

func (s *Sources) forward(ctx context.Context, req *nodev1.ForwardRequest) (*nodev1.ForwardResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	return s.cfg.Forwarder.Route(ctx, req)
}

func (s *Sources) readIntake(ctx context.Context, ref model.Ref) (*sourcev1.Intake, error) {
	in := &sourcev1.Intake{}
	return in, s.read(ctx, ref, writv1.Consistency_LINEARIZABLE, nil, in)
}

// read decodes an entity's state into the message "into". If the parameter "query" is not nil, it decodes the
// entity's answer to that query instead.
func (s *Sources) read(ctx context.Context, ref model.Ref, fresh writv1.Consistency, query, into proto.Message) (err error) {
	req := &writv1.ReadRequest{Entity: &writv1.EntityRef{Kind: ref.Kind, Id: ref.ID}, Consistency: fresh}
	if query != nil {
		if req.Query, err = anypb.New(query); err != nil {
			return err
		}
	}
	res, err := s.forward(ctx, &nodev1.ForwardRequest{Tenant: ref.Tenant, Call: &nodev1.ForwardRequest_Read{Read: req}})
	if err != nil {
		return err
	}
	return res.GetRead().GetState().UnmarshalTo(into)
}

// submit sends a command to an intake, and decodes the response into the message "reply" unless that is nil.
func (s *Sources) submit(ctx context.Context, ref model.Ref, command, reply proto.Message) error {
	packed, err := anypb.New(command)
	if err != nil {
		return err
	}
	res, err := s.forward(ctx, &nodev1.ForwardRequest{Tenant: ref.Tenant, Call: &nodev1.ForwardRequest_Submit{
		Submit: &writv1.SubmitRequest{Entity: &writv1.EntityRef{Kind: ref.Kind, Id: ref.ID}, Command: packed},
	}})
	if rejection := rpc.RejectionOf(res.GetSubmit()); rejection != nil {
		return rejection
	}
	if err != nil || reply == nil {
		return err
	}
	return res.GetSubmit().GetReply().UnmarshalTo(reply)
}
