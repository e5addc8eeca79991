package remote

import (
	"bufio"
	"cmp"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"writ/base/credential"
	"writ/base/fault/boundary"
	"writ/base/workerproto"
)

const (
	// maxFrames limits the frames of tasks that one worker has been sent but has not answered yet. It is two,
	// so that the next frame is already there when the worker finishes one.
	maxFrames = 2
	// frameBytes limits the total size of the tasks in one frame. A larger task is sent in a frame of its
	// own.
	frameBytes = 1 << 20
	// controlBytes limits the size of a frame from a worker that has no unanswered tasks, and so has no
	// results to send. It has room for a token in which JSON escapes every character with a backslash.
	controlBytes = 4<<10 + 2*credential.MaxTokenBytes
	// statusBytes takes its place for a worker that lists its orphans, and whose reply can cross a call's release.
	statusBytes = workerproto.MaxHeader
	// callGrace is how much longer a late worker stays connected while its sink functions run. Without the connection,
	// they would all be started a second time.
	callGrace = 2 * workerproto.SilenceTimeout
)

// Peer is a worker that has been authenticated.
type Peer struct {
	App, Manifest, Name string
	// LibraryVersion is empty if the worker reports none.
	LibraryVersion string
	// Functions is set if the worker's library can run sink functions.
	Functions bool
	// Takeovers is set if it keeps their calls for other nodes.
	Takeovers bool
	// Reports is set if its first pong follows its limits, and names the attempts of its orphans.
	Reports bool
	// Leaving is set if it is stopping, and connects only for the calls that it has.
	Leaving bool
	// MayKind reports whether the worker's token allows a kind.
	MayKind func(kind string) bool
	// Recheck authenticates the worker again, and returns a function that replaces MayKind. Recheck is called
	// before each ping, so that a revoked token ends the connection. It may be nil.
	Recheck func() (func(kind string) bool, error)
	// Renew gives Recheck another token. It fails, and changes nothing, if that token is not valid. It may be nil.
	Renew func(token string) error
}

// conn is the connection of one worker. The pool's mutex protects its mutable fields.
type conn struct {
	Worker
	id      uint64 // higher for a newer connection
	pool    *Pool
	socket  net.Conn
	wake    chan struct{}
	mayKind func(kind string) bool
	renewal renewal

	history    history
	restsUntil map[*rotation]uint64 // the turn until which others are preferred
	loggedAt   time.Time            // when the failure of a function was last logged

	functions bool
	calls     []*functionCall // those that have not returned, oldest first
	lastCall  uint64
	replied   time.Time // when the latest large reply has arrived
	fetching  int       // the large replies on their way

	takeovers    bool
	status       workerproto.Status
	posted       []workerproto.Header // the frames about calls that wait to be sent
	done         []uint64             // the next frame's Header.Done
	confirmDue   bool                 // set while a timer will send done
	pings, pongs uint64
	pingDue      bool // set while a ping is posted

	reports    bool
	stays      bool // set while a leaving worker wants to keep the connection
	orphans    map[workerproto.Lane][]workerproto.Orphan
	wanted     map[string]*wantedOrphan // by ticket
	places     []workerproto.Places
	placesUpTo uint64 // the latest call for which places accounts

	clients, background line
	latest              *line         // the line of the latest frame
	sent                []*sentFrame  // oldest first
	transit             time.Duration // the shortest round trip of a ping
	pinged              time.Time     // when the oldest unanswered ping was sent, or zero
	suspects            int           // the unanswered tasks that are suspected of killing workers
	err                 error         // why the connection has ended

	due       time.Time   // when the worker's next answer must have arrived
	lateTimer *time.Timer // calls checkLate then, while functions run
	late      bool        // set while the worker gets no work, because it has missed that time
}

type sentFrame struct {
	line  *line
	tasks []*task // nil once they have failed, because the worker is late
	bytes int
	full  bool
	at    time.Time
}

// received is a frame of results.
type received struct {
	*workerproto.Frame
	from *conn // nil with Config.Direct
	// used counts the payload bytes that have been read from the frame, and must not exceed the size of the
	// frame's data. Results refer to their payloads as byte ranges in that data. Without the limit, a small
	// frame with overlapping ranges could make the node copy the same bytes any number of times.
	used atomic.Int64
}

// Serve speaks the worker protocol on a connection that was upgraded from HTTP, and closes the connection
// when it ends. It reads from the given reader instead of the socket, because the reader may already have
// buffered some of the connection's bytes.
func (p *Pool) Serve(socket net.Conn, in io.Reader, peer Peer) {
	c := &conn{
		App: peer.App, Manifest: peer.Manifest, Name: peer.Name, Address: socket.RemoteAddr().String(), Since: time.Now(),
		pool: p, socket: socket, wake: make(chan struct{}, 1), mayKind: peer.MayKind, functions: peer.Functions, takeovers: peer.Takeovers,
		clients: line{window: firstWindow}, background: line{window: firstWindow}, transit: frameTrip,
		due: time.Now().Add(workerproto.PingInterval + workerproto.AnswerTimeout),
	}
	c.reports = peer.Reports
	c.LibraryVersion = peer.LibraryVersion
	c.Leaving, c.stays = peer.Leaving, peer.Leaving
	if err := p.add(c); err != nil {
		c.sayBye(err)
		return
	}
	defer p.served.Done()
	log := p.cfg.Logger.With(slog.String("app", peer.App), slog.String("worker", peer.Name), slog.String("manifest", peer.Manifest))
	log.Info("a worker has connected")
	_ = socket.SetDeadline(time.Time{})
	var reader sync.WaitGroup
	reader.Go(func() { _ = c.close(c.read(bufio.NewReader(in))) })
	err := c.close(c.write(peer))
	c.sayBye(err)
	reader.Wait() // it may still hold the worker's last frame
	c.failTasks()
	if errors.Is(err, errLeft) || errors.Is(err, errStopping) {
		log.Info("a worker has disconnected")
	} else {
		log.Warn("a worker was lost", slog.Any("error", err))
	}
}

func (p *Pool) add(c *conn) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed {
		return errStopping
	}
	if err := p.makePlace(c); err != nil {
		return err
	}
	p.conns = append(p.conns, c)
	p.firstWorker = cmp.Or(p.firstWorker, c.Since)
	p.lastConn++
	c.id = p.lastConn
	p.served.Add(1)
	return nil
}

func (c *conn) serves(app, manifest string) bool {
	return c.App == app && c.Manifest == manifest && !c.Leaving
}

func (c *conn) signal() { notify(c.wake) }

// notify wakes the receiver of a channel without waiting for it.
func notify(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// post queues a frame without data. The caller holds the pool's mutex.
func (c *conn) post(h workerproto.Header) {
	c.posted = append(c.posted, h)
	c.signal()
}

// pingSoon has a ping sent before its time. The caller holds the pool's mutex.
func (c *conn) pingSoon() {
	if !c.pingDue {
		c.pingDue = true
		c.post(workerproto.Header{Type: workerproto.Ping})
	}
}

// close stops giving tasks to the worker, and makes [conn.write] return. It returns the reason for closing.
// If close is called more than once, the reason from the first call is kept.
func (c *conn) close(why error) error {
	c.pool.mu.Lock()
	defer c.pool.mu.Unlock()
	c.end(why)
	return c.err
}

// end is like close, for a caller that holds the pool's mutex.
func (c *conn) end(why error) {
	if c.err == nil {
		c.err = why
		c.pool.conns = slices.DeleteFunc(c.pool.conns, func(other *conn) bool { return other == c })
		c.signal()
	}
}

func (c *conn) sayBye(why error) {
	c.pool.mu.Lock()
	done := c.done
	c.pool.mu.Unlock()
	_ = c.socket.SetWriteDeadline(time.Now().Add(100 * time.Millisecond))
	_ = (&workerproto.Frame{Type: workerproto.Bye, Reason: why.Error(), Done: done}).Write(c.socket)
	_ = c.socket.Close()
}

// failTasks fails all unanswered tasks and calls, so that their callers can retry them. Call it only after [conn.write]
// has returned, because that method reads the tasks without a lock.
func (c *conn) failTasks() {
	c.pool.mu.Lock()
	defer c.pool.mu.Unlock()
	c.dropTasks()
	for _, f := range slices.Clone(c.calls) {
		c.endCall(f)
	}
	c.sent = nil
	if c.lateTimer != nil {
		c.lateTimer.Stop()
	}
}

// dropTasks fails all unanswered tasks. The caller holds the pool's mutex.
func (c *conn) dropTasks() {
	for _, f := range c.sent {
		for _, t := range f.tasks {
			c.tally().Tasks++
			c.tally().Failures++
			t.done <- errLost
		}
		f.tasks = nil
	}
	for _, l := range []*line{&c.clients, &c.background} {
		for t, ok := l.tasks.Pop(); ok; t, ok = l.tasks.Pop() {
			t.done <- errUnsent
		}
	}
	c.Waiting = 0
}

// checkLate treats a worker that has not answered in time like a lost one, but lets its running functions return.
func (c *conn) checkLate() {
	c.pool.mu.Lock()
	defer c.pool.mu.Unlock()
	if c.err != nil || time.Now().Before(c.due) {
		return
	}
	c.late = true
	c.dropTasks()
	for _, f := range slices.Clone(c.calls) {
		if !f.sent {
			c.endCall(f)
		}
	}
}

// write sends pings and tasks until the connection ends.
func (c *conn) write(peer Peer) error {
	tick := time.NewTicker(workerproto.PingInterval)
	defer tick.Stop()
	err := c.ping(peer)
	for err == nil {
		select {
		case <-tick.C:
			c.expire()
			err = c.ping(peer)
		case <-c.wake:
			runtime.Gosched() // let the entities that are ready to run add their tasks
			err = c.sendFrames(peer)
		}
	}
	return err
}

func (c *conn) send(f *workerproto.Frame) error {
	c.pool.mu.Lock()
	limit := workerproto.AnswerTimeout + c.grace()
	f.Done, c.done = c.done, nil
	c.pool.mu.Unlock()
	_ = c.socket.SetWriteDeadline(time.Now().Add(limit))
	return f.Write(c.socket)
}

func (c *conn) ping(peer Peer) error {
	cfg := &c.pool.cfg
	refusal, err := c.authenticate(peer)
	if err != nil {
		return err
	}
	ping := workerproto.Header{Type: workerproto.Ping, Node: cfg.Node, Current: c.pool.IsCurrent(&c.Worker), Takeovers: c.takeovers, Reports: c.reports}
	ping.Renewals, ping.Reason = peer.Renew != nil, refusal
	if cfg.Nodes != nil {
		ping.Nodes = cfg.Nodes()
	}
	c.pool.mu.Lock()
	c.pinged = cmp.Or(c.pinged, time.Now())
	c.pings++
	c.pingDue = false
	c.pool.mu.Unlock()
	return c.send(&workerproto.Frame{Header: ping})
}

func (c *conn) sendFrames(peer Peer) error {
	for {
		f, err := c.nextFrame()
		if f == nil {
			return err
		}
		if f.Type == workerproto.Ping {
			err = c.ping(peer)
		} else {
			err = c.send(f)
		}
		if err != nil {
			return err
		}
	}
}

// nextFrame returns a posted frame, or else one with queued tasks or a call. It returns nil if there is nothing to send now.
func (c *conn) nextFrame() (*workerproto.Frame, error) {
	c.pool.mu.Lock()
	defer c.pool.mu.Unlock()
	if c.err == nil && len(c.posted) > 0 {
		f := &workerproto.Frame{Header: c.posted[0]}
		c.posted = c.posted[1:]
		return f, nil
	}
	var sent *sentFrame
	if c.err == nil && len(c.sent) < maxFrames {
		sent = c.takeFrame(time.Now())
	}
	switch {
	case c.err != nil:
		return nil, c.err
	case c.Leaving && !c.stays && c.Waiting == 0 && !c.awaitsCalls():
		return nil, errLeft
	case sent == nil:
		return c.nextCall(), nil
	}
	f := &workerproto.Frame{Type: workerproto.Tasks, Announce: sent.tasks[0].suspect, MaySkip: true}
	f.Data, f.Tasks = make([]byte, 0, sent.bytes), make([]workerproto.Task, len(sent.tasks))
	for i, t := range sent.tasks {
		f.Tasks[i] = t.encode(f)
	}
	c.sent = append(c.sent, sent)
	c.setReadDeadline()
	return f, nil
}

// setReadDeadline sets the time by which the worker must answer the oldest frame of tasks. If no such frame
// is outstanding, the deadline is for the answer to the next ping. The caller holds the pool's mutex.
func (c *conn) setReadDeadline() {
	from := time.Now().Add(workerproto.PingInterval)
	if len(c.sent) > 0 {
		from = c.sent[0].at
		if c.replied.After(from) { // the answer may wait behind large replies
			from = c.replied
		}
	}
	c.due = from.Add(workerproto.AnswerTimeout)
	c.enforceDue()
}

// enforceDue arranges what happens if the worker has not answered at c.due. The caller holds the pool's mutex.
func (c *conn) enforceDue() {
	grace := c.grace()
	_ = c.socket.SetReadDeadline(c.due.Add(grace))
	switch {
	case grace == 0 && c.lateTimer != nil:
		c.lateTimer.Stop()
	case grace == 0:
	case c.lateTimer == nil:
		c.lateTimer = time.AfterFunc(time.Until(c.due), c.checkLate)
	default:
		c.lateTimer.Reset(time.Until(c.due))
	}
}

// grace returns by how much the worker may be late without losing its connection. The caller holds the pool's mutex.
func (c *conn) grace() time.Duration {
	if c.status.Running > 0 || slices.ContainsFunc(c.calls, func(f *functionCall) bool { return f.sent && !f.abandoned }) {
		return callGrace
	}
	return 0
}

// read handles the worker's frames until the connection ends.
func (c *conn) read(in *bufio.Reader) error {
	limit := func() int {
		c.pool.mu.Lock()
		defer c.pool.mu.Unlock()
		switch {
		case len(c.sent) > 0 || len(c.calls) > 0:
			return workerproto.MaxFrame
		case c.takeovers:
			return statusBytes
		}
		return controlBytes
	}
	for f := (&workerproto.Frame{}); ; { // the empty frame sets the first deadline
		err := c.handle(f)
		c.resumeOrphans(f.Status)
		if err == nil {
			size := workerproto.PeekSize(in) // after a failure, Read fails too
			c.pool.bytes.Add(size)
			f, err = workerproto.Read(in, limit)
			c.pool.bytes.Add(-size)
		}
		if timeout, ok := errors.AsType[net.Error](err); ok && timeout.Timeout() {
			return fmt.Errorf("the worker did not answer within %v", workerproto.AnswerTimeout)
		}
		if err != nil {
			return err
		}
		if f.Type == workerproto.Results && boundary.WorkerKilled(boundary.Handler, boundary.Call{App: c.App}) {
			return errLost
		}
	}
}

func (c *conn) handle(f *workerproto.Frame) error {
	c.pool.mu.Lock()
	defer c.pool.mu.Unlock()
	defer func() {
		c.late = c.late && len(c.sent) > 0
		c.setReadDeadline()
	}()
	if f.Status != nil {
		c.status = *f.Status
	}
	switch f.Type {
	case workerproto.Leave:
		c.Leaving = true
		c.stays = f.Stay
		c.signal()
	case workerproto.Renew:
		c.renewal = renewal{token: f.Token}
		c.pingSoon()
	case workerproto.Room:
		c.places, c.placesUpTo = f.Places, f.Number
		notify(c.pool.roomChanged)
	case workerproto.Started:
		if len(c.sent) > 0 && !c.late {
			c.sent[0].tasks[0].started = time.Now()
		}
	case workerproto.Results:
		return c.deliver(f)
	case workerproto.Return:
		return c.returned(f)
	case workerproto.Granted, workerproto.Ready, workerproto.Gone:
		c.answered(f)
	case workerproto.Pong:
		if c.isUnintroduced() {
			notify(c.pool.roomChanged)
		}
		c.pongs++
		c.listOrphans()
		c.reclaimOrphans()
		c.transit, c.pinged = min(c.transit, time.Since(c.pinged)), time.Time{}
	case workerproto.Ping, workerproto.Tasks, workerproto.Call, workerproto.Unwanted, workerproto.Bid, workerproto.Release,
		workerproto.Fetch, workerproto.Dismiss, workerproto.Confirm, workerproto.Bye: // these only show that the worker is alive
	}
	return nil
}

// deliver hands the results in the worker's frame f to the tasks that wait for them, which are those of the
// oldest unanswered frame. The caller holds the pool's mutex.
func (c *conn) deliver(f *workerproto.Frame) error {
	if c.late && len(c.sent) > 0 { // its tasks have failed already
		c.sent = slices.Delete(c.sent, 0, 1)
		return nil
	}
	if len(c.sent) == 0 || len(f.Results) != len(c.sent[0].tasks) {
		return errMismatch
	}
	sent := c.sent[0]
	for i, t := range sent.tasks {
		if n := len(f.Results[i]); n == 0 && i == 0 || n > t.offered {
			return fmt.Errorf("the worker sent %d results for a task of %d steps", n, t.offered)
		}
	}
	c.sent = slices.Delete(c.sent, 0, 1)
	frame := &received{Frame: f, from: c}
	tasks, steps := 0, 0
	tally := c.tally()
	for i, t := range sent.tasks {
		if len(f.Results[i]) == 0 {
			sent.line.push(t)
			continue
		}
		tasks, steps = tasks+1, steps+len(f.Results[i])
		t.frame, t.results = frame, f.Results[i]
		tally.Tasks += uint64(len(t.results))
		if t.results[len(t.results)-1].Need != nil { // that message runs again
			tally.Tasks--
		}
		t.done <- nil
	}
	c.Waiting, c.Steps = c.Waiting-tasks, c.Steps+uint64(steps)
	now := time.Now()
	took, target := now.Sub(sent.at), frameTrip
	if work := min(duration(f.Took), took); work > 0 {
		// A frame must also last for a round trip, or a distant worker would wait for the next one.
		took, target = work, max(frameWork, c.transit)
	}
	sent.line.served(now, sent, tasks, steps, took, target)
	c.signal()
	return nil
}
