package kafka

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"writ/connectors"
)

// metadataInterval is how often the topic's metadata is fetched. That is needed because fetches retry
// silently while the brokers are down, and do not discover new partitions.
const metadataInterval = 5 * time.Second

var topicName = regexp.MustCompile(`^[A-Za-z0-9._-]{1,249}$`)

// reader reads a topic. It joins no consumer group, because its offsets are committed in Writ together with
// the records' commands.
type reader struct {
	Cluster
	Topic   string `json:"topic" need:"the topic to read"`
	Start   string `json:"start"`
	start   place
	secrets connectors.Secrets
}

// OpenReader checks the settings of a source. It does no I/O. The reader is a [connectors.Seeker].
func OpenReader(settings []byte, secrets connectors.Secrets) (connectors.Reader, error) {
	r := &reader{Start: "earliest", secrets: secrets}
	err := connectors.Decode(settings, r)
	if err != nil {
		return nil, err
	}
	if !topicName.MatchString(r.Topic) {
		return nil, errors.New(`"topic": ` + topicRule)
	}
	if r.start, err = parsePlace(r.Start); err != nil {
		return nil, fmt.Errorf(`"start": %w`, err)
	}
	return r, r.Validate()
}

func (r *reader) Describe() (string, []string) {
	return "topic " + r.Topic, r.Secrets()
}

// open connects and looks the topic up. The caller closes the topic's client.
func (r *reader) open(ctx context.Context) (*topic, error) {
	client, err := kgo.NewClient(append(r.Options(r.secrets),
		kgo.ConsumeResetOffset(kgo.NoResetOffset()), // fail on an invalid offset; a reset would skip or repeat records
		kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.FetchMaxBytes(4<<20),
		// Fetch control records (Kafka's transaction markers) too, so that the stored position moves past
		// them. Otherwise the position could stay just before such a record. When the broker later deleted
		// that record, it would look as if unread data had been lost.
		kgo.KeepControlRecords(),
	)...)
	if err != nil {
		return nil, err
	}
	t, err := lookUp(ctx, client, r.Topic)
	if err != nil {
		client.Close()
	}
	return t, err
}

func (r *reader) Check(ctx context.Context) error { return r.Verify(ctx, nil) }

func (r *reader) Verify(ctx context.Context, positions map[string]string) error {
	t, err := r.open(ctx)
	if err != nil {
		return err
	}
	defer t.client.Close()
	if _, _, err := r.resume(ctx, t, positions); err != nil {
		return err
	}
	if err := t.unavailable(); err != nil {
		return err
	}
	return t.checkPermission(ctx)
}

func (r *reader) Seek(ctx context.Context, positions map[string]string, to string) (map[string]string, error) {
	target, err := parsePlace(to)
	if err != nil {
		return nil, err
	}
	t, err := r.open(ctx)
	if err != nil {
		return nil, err
	}
	defer t.client.Close()
	offsets, err := t.find(ctx, target)
	if err != nil {
		return nil, err
	}
	next := map[string]string{}
	for p := t.partitions(); positions[t.stream(p)] != ""; p++ { // remove the positions of an earlier topic that had more partitions
		next[t.stream(p)] = ""
	}
	for p := range t.partitions() {
		if offset, ok := offsets[p]; ok {
			next[t.stream(p)] = t.mark(p, offset, -1).Position
		} else if positions[t.stream(p)] == "" {
			return nil, t.errNoOffset(p)
		}
	}
	return next, nil
}

func (r *reader) Read(ctx context.Context, positions map[string]string, take func([]connectors.Record) error) error {
	t, err := r.open(ctx)
	if err != nil {
		return err
	}
	defer t.client.Close()
	offsets, marks, err := r.resume(ctx, t, positions)
	if err != nil {
		return err
	}
	if missing := t.unavailable(); missing != nil {
		// Report the partitions that have no leader, and continue to read the others.
		inner := take
		take = func(records []connectors.Record) error {
			return inner(append(records, connectors.Record{Err: missing}))
		}
	}
	if len(marks) > 0 {
		if err := take(marks); err != nil {
			return err
		}
	}
	t.client.AddConsumePartitions(map[string]map[int32]kgo.Offset{r.Topic: offsets})
	for {
		if err := t.poll(ctx, take); err != nil {
			return err
		}
		if now, err := lookUp(ctx, t.client, r.Topic); err != nil || !now.sameAs(t) {
			return err
		}
		if err := take(nil); err != nil {
			return err
		}
	}
}

// resume returns the offset at which to continue reading each partition that has a leader. It also returns
// marks, which are placeholder records that only update a stored position. There is a mark for each partition
// that is read for the first time. There is also a mark, with an error, for each range of offsets that the
// broker deleted before they were read.
func (r *reader) resume(ctx context.Context, t *topic, positions map[string]string) (offsets map[int32]kgo.Offset, marks []connectors.Record, err error) {
	// Apply the configured start only when the topic is read for the first time. Partitions that are added
	// later are read from their beginning.
	var starts map[int32]int64
	if positions[t.stream(0)] == "" && r.Start != "earliest" {
		if starts, err = t.find(ctx, r.start); err != nil {
			return nil, nil, err
		}
	}
	firsts, ends, err := t.bounds(ctx)
	if err != nil {
		return nil, nil, err
	}
	offsets, t.backlog = map[int32]kgo.Offset{}, map[int32]int64{}
	for p := range t.partitions() {
		next, epoch, err := t.parsePosition(positions[t.stream(p)])
		if err != nil {
			return nil, nil, err
		}
		start, given := starts[p]
		switch {
		case t.leaders[p] < 0:
			continue
		case given:
			marks, next = append(marks, t.mark(p, start, -1)), start
		case starts != nil:
			return nil, nil, t.errNoOffset(p)
		case next > ends[p]:
			return nil, nil, connectors.Stop("%s ends at offset %d, but was read up to %d: the brokers have lost records, or were replaced", t.stream(p), ends[p], next)
		case next < firsts[p]:
			mark := t.mark(p, firsts[p], -1)
			if next >= 0 {
				mark.Name = fmt.Sprintf("%s offsets %d to %d", mark.Stream, next, firsts[p]-1)
				mark.Err = errors.New("the broker deleted them before they were read")
			}
			marks, next, epoch = append(marks, mark), firsts[p], -1
		}
		if next < ends[p] {
			t.backlog[p] = ends[p]
		}
		offsets[p] = kgo.NoResetOffset().At(next).WithEpoch(epoch)
	}
	return offsets, marks, nil
}

// poll fetches records and passes them to the given callback. It returns when it is time to fetch the topic's
// metadata again.
func (t *topic) poll(ctx context.Context, take func([]connectors.Record) error) error {
	ctx, cancel := context.WithTimeout(ctx, metadataInterval)
	defer cancel()
	idle := true
	for ctx.Err() == nil {
		if len(t.backlog) == 0 {
			connectors.CaughtUp(ctx)
		}
		fetches := t.client.PollFetches(ctx)
		for _, e := range fetches.Errors() {
			if loss, ok := errors.AsType[*kgo.ErrDataLoss](e.Err); ok {
				return connectors.Stop("%s was read up to offset %d, but a new leader has cut it back to %d", t.stream(e.Partition), loss.ConsumedTo, loss.ResetTo)
			}
			if errors.Is(e.Err, kerr.OffsetOutOfRange) || errors.Is(e.Err, kerr.UnknownTopicID) {
				return fmt.Errorf("%s no longer has the position that was read: %w", t.stream(e.Partition), e.Err) // the next call of resume finds out why
			}
			if !errors.Is(e.Err, ctx.Err()) {
				return fmt.Errorf("read %s: %w", t.stream(e.Partition), e.Err)
			}
		}
		if len(t.backlog) == 0 {
			// The reader had caught up before this fetch. For each partition with new records, note the end
			// offset that it must reach to count as caught up again.
			fetches.EachPartition(func(p kgo.FetchTopicPartition) {
				if len(p.Records) > 0 {
					t.backlog[p.Partition] = p.LastStableOffset
				}
			})
		}
		var records []connectors.Record
		fetches.EachRecord(func(r *kgo.Record) {
			records, idle = append(records, t.record(r)), false
			if left := t.backlog[r.Partition] - r.Offset - 1; left <= 0 || left == 1 && r.Attrs.IsTransactional() { // only the transaction's commit marker is left
				delete(t.backlog, r.Partition)
			}
		})
		if len(records) == 0 {
			continue
		}
		if err := take(records); err != nil {
			return err
		}
	}
	if idle {
		// No record arrived during this whole call of poll. The reader has not reached the end offsets in
		// t.backlog, but there is nothing left to read before them, so count it as caught up.
		clear(t.backlog)
	}
	return nil
}

func (t *topic) record(from *kgo.Record) connectors.Record {
	r := t.mark(from.Partition, from.Offset+1, from.LeaderEpoch)
	if from.Attrs.IsControl() {
		return r
	}
	r.Name, r.Key, r.Body = fmt.Sprintf("%s offset %d", r.Stream, from.Offset), string(from.Key), from.Value
	r.Headers = make(map[string]string, len(from.Headers))
	for _, h := range from.Headers { // the last header of a name wins, as in Kafka's own clients
		r.Headers[h.Key] = string(h.Value)
	}
	r.Type = r.Headers["type"]
	return r
}
