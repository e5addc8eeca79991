package cluster

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"writ/base/model"
	"writ/base/syncutil"
	nodev1 "writ/proto/writ/node/v1"
)

// FormationConfig configures [NewFormation].
type FormationConfig struct {
	Identity *Identity
	Zone     string
	// FormatMax is the newest format that this program reads.
	FormatMax uint32
	// InitialNodes names the nodes that form a new cluster. All of those nodes must be given the same list, in
	// any order. It is empty on a node that only joins.
	InitialNodes []string
	Directory    Directory
	Peers        Founders
	// Configured reports whether this node's meta replica has received a Raft configuration, which proves
	// that the cluster is formed. It may be nil.
	Configured func() bool
	// Init lets the first initial node form a new cluster without a call of [Formation.Init].
	Init bool
	// CannotFound, if not nil, says why this node must not take part in forming a new cluster.
	// The node can still join an existing one.
	CannotFound error
	// Interval is the time between attempts. The default is 500 ms.
	Interval time.Duration
	Logger   *slog.Logger
}

const (
	formationInterval = 500 * time.Millisecond
	callTimeout       = 3 * time.Second
	// callTimeoutDead is the shorter timeout for calls to a node that may be down.
	callTimeoutDead = time.Second
)

// Formed describes the cluster that a node has formed or joined. The node needs it to open its replica of the
// meta group.
type Formed struct {
	ClusterID string
	// Bootstrap is the meta group's first Raft configuration. It is set only on the node that founds the
	// cluster.
	Bootstrap []Server
}

// Formation brings a node into a cluster, either a new one that the initial nodes form or an existing one. It
// is safe for concurrent use.
type Formation struct {
	config   FormationConfig
	list     []string // sorted
	listHash string   // hex
	notice   *notice
	stepping syncutil.LongMutex // held during a step, and during Init
}

// NewFormation validates the list of initial nodes and returns a Formation. It fails if the node has already
// promised to form a cluster with a different list.
func NewFormation(c FormationConfig) (*Formation, error) {
	if c.Interval <= 0 {
		c.Interval = formationInterval
	}
	if c.Configured == nil {
		c.Configured = func() bool { return false }
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	list := slices.Sorted(slices.Values(c.InitialNodes))
	for i, name := range list {
		if name == "" || (i > 0 && name == list[i-1]) {
			return nil, fmt.Errorf("initial nodes: %q is empty or listed twice", name)
		}
	}
	f := &Formation{config: c, list: list, listHash: hashList(list), notice: newNotice(c.Logger)}
	if r := c.Identity.snapshot(); !r.Member && r.ClusterID != "" && r.ListHash != f.listHash {
		return nil, fmt.Errorf("initial nodes: node %s has already agreed to form cluster %s with a different list than %s: start it with the original list, or clear its data directory",
			r.Name, r.ClusterID, strings.Join(list, ","))
	}
	return f, nil
}

// hashList returns the SHA-256 hash, in hex, of a sorted list of node names. Each name is prefixed with its
// length.
func hashList(sorted []string) string {
	var b []byte
	for _, name := range sorted {
		b = binary.AppendUvarint(b, uint64(len(name)))
		b = append(b, name...)
	}
	sum := sha256.Sum256(b)
	return hex.EncodeToString(sum[:])
}

// State says what the formation is waiting for. It returns "" once the formation has finished.
func (f *Formation) State() string { return f.notice.text() }

// Run keeps trying until the node is in a cluster. It fails only if the context ends, the disk cannot be
// written, or the node is refused for a reason that an operator must fix. It is safe to run again after a
// crash at any point.
func (f *Formation) Run(ctx context.Context) (Formed, error) {
	ticker := time.NewTicker(f.config.Interval)
	defer ticker.Stop()
	for {
		formed, done, err := f.step(ctx)
		if err != nil {
			return Formed{}, err
		}
		if done {
			f.notice.set("")
			return formed, nil
		}
		select {
		case <-ctx.Done():
			return Formed{}, ctx.Err()
		case <-ticker.C:
		}
	}
}

// step makes one attempt to advance the formation.
func (f *Formation) step(ctx context.Context) (formed Formed, done bool, err error) {
	f.stepping.Lock()
	defer f.stepping.Unlock()
	r := f.config.Identity.snapshot()
	switch {
	case r.rejoins():
		done, err = f.rejoin(ctx, r)
	case r.Member, r.Bootstrap != nil, r.ClusterID != "" && !f.first(r.Name):
		return Formed{ClusterID: r.ClusterID, Bootstrap: r.Bootstrap}, true, nil
	case r.ClusterID != "":
		done, err = f.collect(ctx, r)
	case f.first(r.Name):
		done, err = f.begin(ctx, r)
	default:
		done, err = f.joinAny(ctx, r)
	}
	if err != nil || !done {
		return Formed{}, false, err
	}
	r = f.config.Identity.snapshot()
	return Formed{ClusterID: r.ClusterID, Bootstrap: r.Bootstrap}, true, nil
}

// obstacle returns the reason why this node cannot form a new cluster (FormationConfig.CannotFound), for
// appending to a status message. It returns "" if there is none.
func (f *Formation) obstacle() string {
	if f.config.CannotFound == nil {
		return ""
	}
	return "; " + f.config.CannotFound.Error()
}

// first reports whether a node comes first in the sorted list of initial nodes. That node generates the
// cluster id.
func (f *Formation) first(name string) bool { return len(f.list) > 0 && f.list[0] == name }

// census is what the first of the initial nodes has learned about the others.
type census struct {
	existing string   // the id of a cluster that exists already
	promised string   // the id of a cluster that a node has promised to form with the same list
	waiting  []string // why nodes cannot take part
}

// takeCensus asks the other initial nodes whether they belong to a cluster. It changes nothing.
func (f *Formation) takeCensus(ctx context.Context, r identityRecord) (c census) {
	for _, a := range f.ask(ctx, &nodev1.PromiseRequest{From: r.Name}) {
		bound := boundTo(a.err)
		switch {
		case a.err == nil:
		case bound.state == boundMember:
			return census{existing: bound.clusterID}
		case bound.state == boundPromised && bound.listHash == f.listHash && (c.promised == "" || c.promised == bound.clusterID):
			c.promised = bound.clusterID
		default:
			c.waiting = append(c.waiting, a.problem())
		}
	}
	c.existing = f.elsewhere("")
	return c
}

// initHint says what to do about nodes without data.
const initHint = `for a new cluster, run "writ cluster init"; otherwise start the nodes on their data directories, or restore a backup`

// begin runs on the first of the initial nodes, as long as that node has no cluster id. The node's disk may have been
// wiped, so it joins a cluster that exists. With FormationConfig.Init, it forms one if all initial nodes are empty.
func (f *Formation) begin(ctx context.Context, r identityRecord) (bool, error) {
	switch c := f.takeCensus(ctx, r); {
	case c.existing != "":
		return f.join(ctx, r, c.existing)
	case len(c.waiting) > 0:
		f.notice.set("forming a cluster: waiting for " + strings.Join(c.waiting, "; ") + cmp.Or(f.obstacle(), networkHint))
	case f.config.CannotFound != nil:
		return false, f.config.CannotFound
	case !f.config.Init:
		f.notice.set("no initial node has data: " + initHint)
	default:
		if err := f.decide(c); err != nil {
			return false, err
		}
		return f.collect(ctx, f.config.Identity.snapshot())
	}
	return false, nil
}

// decide binds the first node to a new cluster. It reuses an id that another node has already promised to form.
func (f *Formation) decide(c census) error {
	id, err := randomHex()
	if err != nil {
		return err
	}
	id = cmp.Or(c.promised, id)
	if err := f.config.Identity.promise(id, f.listHash); err != nil {
		return err
	}
	f.config.Logger.Info("forming a cluster", slog.String("cluster", id), slog.String("nodes", strings.Join(f.list, ",")))
	return nil
}

// Founder returns the node that must answer [Formation.Init]: this one if it knows a cluster or has no list of initial
// nodes, and otherwise the first of that list.
func (f *Formation) Founder() string {
	if r := f.config.Identity.snapshot(); r.ClusterID != "" || len(f.list) == 0 || f.elsewhere("") != "" {
		return r.Name
	}
	return f.list[0]
}

// Init decides to form a new cluster if all initial nodes answer and are empty. [Formation.Run] then forms it. Init
// changes nothing if a cluster exists, and leaves nothing behind if it fails.
func (f *Formation) Init(ctx context.Context, dryRun bool) (*nodev1.InitResponse, error) {
	f.stepping.Lock()
	defer f.stepping.Unlock()
	r := f.config.Identity.snapshot()
	if id := cmp.Or(r.ClusterID, f.elsewhere("")); id != "" {
		return &nodev1.InitResponse{ClusterId: id}, nil
	}
	if !f.first(r.Name) {
		return nil, model.Errorf(model.Invalid, "node %s is not the first of its --initial-nodes: give all initial nodes the same list, and ask one of them", r.Name)
	}
	c := f.takeCensus(ctx, r)
	switch {
	case c.existing != "":
		return &nodev1.InitResponse{ClusterId: c.existing}, nil
	case len(c.waiting) > 0:
		return nil, model.Errorf(model.NotExecuted, "every initial node must answer and be empty: waiting for %s%s", strings.Join(c.waiting, "; "), networkHint)
	case f.config.CannotFound != nil:
		return nil, model.Errorf(model.Invalid, "%v", f.config.CannotFound)
	case !dryRun:
		if err := f.decide(c); err != nil {
			return nil, err
		}
	}
	return &nodev1.InitResponse{ClusterId: f.config.Identity.ClusterID(), Created: true, Nodes: f.list}, nil
}

// collect asks every other initial node to promise that it will form this cluster and no other. When all have
// promised, it stores the meta group's first Raft configuration in this node's identity file, and returns
// true. The meta group must not start before that.
func (f *Formation) collect(ctx context.Context, r identityRecord) (bool, error) {
	hash, err := hex.DecodeString(f.listHash)
	if err != nil {
		return false, err
	}
	answers := f.ask(ctx, &nodev1.PromiseRequest{ClusterId: r.ClusterID, ListHash: hash, From: r.Name})
	servers := []Server{{Node: r.Name, Incarnation: r.Incarnation, Generation: MetaGeneration}}
	var waiting []string
	for _, a := range answers {
		if a.err != nil {
			waiting = append(waiting, a.problem())
			continue
		}
		servers = append(servers, Server{Node: a.node, Incarnation: a.promise.GetIncarnation(), Generation: MetaGeneration})
	}
	if len(waiting) > 0 {
		f.notice.set(fmt.Sprintf("forming cluster %s: waiting for %s", r.ClusterID, strings.Join(waiting, "; ")))
		return false, nil
	}
	// Start the meta group with at most MaxMetaVoters voters. The remaining nodes become learners when they
	// register.
	servers = servers[:min(len(servers), MaxMetaVoters)]
	if err := f.config.Identity.found(servers); err != nil {
		return false, err
	}
	f.config.Logger.Info("all initial nodes have agreed: forming the cluster", slog.String("cluster", r.ClusterID))
	return true, nil
}

// answer holds an initial node's response to a Promise call, or the error of that call.
type answer struct {
	node    string
	promise *nodev1.PromiseResponse
	err     error
}

// problem describes why a node did not give its promise to form the cluster, beginning with the node's name.
// It omits details that change between attempts, so that the text is logged only once.
func (a answer) problem() string {
	var e *model.Error
	if errors.As(a.err, &e) && e.Reason == model.Denied {
		return a.node + ": " + e.Message
	}
	if errors.Is(a.err, errUnseen) {
		return a.node + " (not seen in gossip)"
	}
	return a.node + " (does not answer)"
}

const networkHint = "; if they are running, check --join and --advertise"

var errUnseen = errors.New("not seen in gossip")

// ask sends the request to every other initial node, and returns their answers, sorted by node name.
func (f *Formation) ask(ctx context.Context, req *nodev1.PromiseRequest) []answer {
	alive := map[string]bool{}
	for _, m := range f.config.Directory.Members() {
		alive[m.Name] = m.Alive
	}
	var others []string
	for _, name := range f.list {
		if name != f.config.Identity.Name() {
			others = append(others, name)
		}
	}
	answers := make([]answer, len(others))
	each(len(others), func(i int) {
		a := answer{node: others[i], err: errUnseen}
		if alive[a.node] {
			callCtx, cancel := context.WithTimeout(ctx, callTimeout)
			defer cancel()
			a.promise, a.err = f.config.Peers.Promise(callCtx, a.node, req)
			if a.err == nil && (a.promise.GetNode() != a.node || a.promise.GetIncarnation() == "") {
				a.err = model.Errorf(model.Denied, "a different node, %q, answers at its address", a.promise.GetNode())
			}
		}
		answers[i] = a
	})
	return answers
}
