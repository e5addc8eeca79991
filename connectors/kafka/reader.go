package kafka

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"regexp"

	"github.com/twmb/franz-go/pkg/kgo"

	"writ/connectors"
)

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

// connect returns a client. It shuffles the brokers, so that one that does not answer cannot fail every attempt.
func (r *reader) connect(more ...kgo.Opt) (*kgo.Client, error) {
	cluster := r.Cluster
	cluster.Brokers = nil
	for _, i := range rand.Perm(len(r.Brokers)) {
		cluster.Brokers = append(cluster.Brokers, r.Brokers[i])
	}
	return kgo.NewClient(append(cluster.Options(r.secrets), more...)...)
}

// consume returns a client that fetches records from the given offsets. It is used for nothing else, because
// any other fetch would queue behind its long polls.
func (r *reader) consume(offsets map[int32]kgo.Offset) (*kgo.Client, error) {
	return r.connect(
		kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{r.Topic: offsets}),
		kgo.ConsumeResetOffset(kgo.NoResetOffset()), // fail on an invalid offset; a reset would skip or repeat records
		kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.FetchMaxBytes(4<<20),
		// Fetch control records (Kafka's transaction markers) too, so that the stored position moves past
		// them. Otherwise the position could stay just before such a record. When the broker later deleted
		// that record, it would look as if unread data had been lost.
		kgo.KeepControlRecords(),
	)
}

// open connects and looks the topic up. The caller closes the topic's client.
func (r *reader) open(ctx context.Context) (*topic, error) {
	client, err := r.connect()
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
	s, err := r.resume(ctx, t, positions)
	if err != nil {
		return err
	}
	if s.failure != nil {
		return s.failure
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
	s, err := r.resume(ctx, t, positions)
	if err != nil {
		return err
	}
	if len(s.marks) > 0 || s.failure != nil {
		if err := take(s.withFailure(s.marks)); err != nil {
			return err
		}
	}
	consumer, err := r.consume(s.offsets)
	if err != nil {
		return err
	}
	defer consumer.Close()
	if err := s.run(ctx, consumer, take); !errors.Is(err, errChanged) {
		return err
	}
	return nil
}

// resume finds out where to continue reading each partition whose leader answers.
func (r *reader) resume(ctx context.Context, t *topic, positions map[string]string) (_ *session, err error) {
	// Apply the configured start only when the topic is read for the first time. Partitions that are added
	// later are read from their beginning.
	var starts map[int32]int64
	if positions[t.stream(0)] == "" && r.Start != "earliest" {
		if starts, err = t.find(ctx, r.start); err != nil {
			return nil, err
		}
	}
	firsts, ends, err := t.bounds(ctx)
	if err != nil && (len(ends) == 0 || starts != nil) { // the configured start is stored for all partitions at once
		return nil, err
	}
	s := &session{topic: t, offsets: map[int32]kgo.Offset{}, progress: newProgress(), failure: cmp.Or(t.unavailable(), err)}
	for p := range t.partitions() {
		next, epoch, err := t.parsePosition(positions[t.stream(p)])
		if err != nil {
			return nil, err
		}
		start, given := starts[p]
		switch _, answered := ends[p]; {
		case !answered:
			continue
		case given:
			s.marks = append(s.marks, t.mark(p, start, -1))
			next = start
		case starts != nil:
			return nil, t.errNoOffset(p)
		case next > ends[p]:
			return nil, connectors.Stop("%s ends at offset %d, but was read up to %d: the brokers have lost records, or were replaced", t.stream(p), ends[p], next)
		case next < firsts[p]:
			mark := t.mark(p, firsts[p], -1)
			if next >= 0 {
				mark.Name = fmt.Sprintf("%s offsets %d to %d", mark.Stream, next, firsts[p]-1)
				mark.Err = errors.New("the broker deleted them before they were read")
			}
			s.marks = append(s.marks, mark)
			next, epoch = firsts[p], -1
		}
		s.offsets[p] = kgo.NoResetOffset().At(next).WithEpoch(epoch)
		s.progress.advance(p, next)
	}
	s.progress.sampled(ends, s.failure == nil)
	return s, nil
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
