package kafka

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"writ/connectors"
)

const (
	// lookEvery is how often the topic is looked up: fetches retry without a word when the
	// brokers are gone, and know nothing of new partitions.
	lookEvery   = 5 * time.Second
	lookTimeout = 10 * time.Second
	// What ListOffsets takes in place of a time.
	earliest, latest = -2, -1
	// A position is the next offset. The leader's epoch shows whether the log was cut below
	// it, and the topic's id whether it is still the same log.
	positionForm = "offset %d epoch %d topic %x"
)

var topicName = regexp.MustCompile(`^[A-Za-z0-9._-]{1,249}$`)

// reader joins no consumer group: its offsets commit in Writ, with what they caused.
type reader struct {
	Cluster
	Topic   string `json:"topic" need:"the topic to read"`
	Start   string `json:"start"`
	secrets connectors.Secrets
}

// OpenReader checks the settings of a source. It does no I/O.
func OpenReader(settings []byte, secrets connectors.Secrets) (connectors.Reader, error) {
	r := &reader{Start: "earliest", secrets: secrets}
	if err := connectors.Decode(settings, r); err != nil {
		return nil, err
	}
	if !topicName.MatchString(r.Topic) {
		return nil, errors.New(`"topic": ` + topicRule)
	}
	return r, errors.Join(r.Validate(), connectors.OneOf("start", r.Start, "earliest", "latest"))
}

func (r *reader) Describe() (string, []string) {
	return "topic " + r.Topic, r.Secrets()
}

func (r *reader) Check(ctx context.Context) error {
	client, err := kgo.NewClient(r.Options(r.secrets)...)
	if err != nil {
		return err
	}
	defer client.Close()
	_, err = r.look(ctx, client)
	return err
}

func (r *reader) Read(ctx context.Context, positions map[string]string, take func([]connectors.Record) error) error {
	client, err := kgo.NewClient(append(r.Options(r.secrets),
		kgo.ConsumeResetOffset(kgo.NoResetOffset()), // a reset would skip or repeat records
		kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.FetchMaxBytes(4<<20),
		kgo.KeepControlRecords(), // or the position would rest before one, and its expiry look like a loss
	)...)
	if err != nil {
		return err
	}
	defer client.Close()
	t, err := r.look(ctx, client)
	if err != nil {
		return err
	}
	offsets, marks, err := r.resume(ctx, client, t, positions)
	if err == nil && len(marks) > 0 {
		err = take(marks)
	}
	if err != nil {
		return err
	}
	client.AddConsumePartitions(map[string]map[int32]kgo.Offset{r.Topic: offsets})
	for {
		if err := t.poll(ctx, client, take); err != nil {
			return err
		}
		if now, err := r.look(ctx, client); err != nil || now != t {
			return err
		}
		if err := take(nil); err != nil {
			return err
		}
	}
}

// resume finds where each partition goes on. The marks note where new partitions begin,
// and what has expired unread.
func (r *reader) resume(ctx context.Context, client *kgo.Client, t topic, positions map[string]string) (offsets map[int32]kgo.Offset, marks []connectors.Record, err error) {
	bound := int64(earliest)
	if r.Start == "latest" && positions[t.stream(0)] == "" { // partitions that are added later are read whole
		bound = latest
	}
	firsts, err := t.offsets(ctx, client, bound)
	if err != nil {
		return nil, nil, err
	}
	offsets = map[int32]kgo.Offset{}
	for p := range t.partitions {
		next, epoch, id := int64(-1), int32(-1), t.id[:]
		if stored := positions[t.stream(p)]; stored != "" {
			if _, err := fmt.Sscanf(stored, positionForm, &next, &epoch, &id); err != nil || len(id) != len(t.id) {
				return nil, nil, fmt.Errorf("%q is no position in a topic", stored)
			}
		}
		if was := [16]byte(id); was != t.id && was != [16]byte{} { // old brokers have no ids
			return nil, nil, fmt.Errorf("topic %s is not the one that was read so far: to read it, define a source with another name", t.name)
		}
		if next < firsts[p] {
			mark := t.mark(p, firsts[p], -1)
			if next >= 0 {
				mark.Name = fmt.Sprintf("%s offsets %d to %d", mark.Stream, next, firsts[p]-1)
				mark.Err = errors.New("the broker deleted them before they were read")
			}
			marks, next, epoch = append(marks, mark), firsts[p], -1
		}
		offsets[p] = kgo.NoResetOffset().At(next).WithEpoch(epoch)
	}
	return offsets, marks, nil
}

type topic struct {
	name       string
	id         [16]byte
	partitions int32
}

func (r *reader) look(ctx context.Context, client *kgo.Client) (topic, error) {
	ctx, cancel := context.WithTimeout(ctx, lookTimeout)
	defer cancel()
	req := kmsg.NewPtrMetadataRequest()
	req.Topics = []kmsg.MetadataRequestTopic{{Topic: &r.Topic}}
	res, err := req.RequestWith(ctx, client)
	if err != nil {
		return topic{}, fmt.Errorf("ask the brokers: %w", err)
	}
	if len(res.Topics) != 1 {
		return topic{}, fmt.Errorf("the broker says nothing of topic %s", r.Topic)
	}
	t := res.Topics[0]
	if err := kerr.ErrorForCode(t.ErrorCode); err != nil {
		return topic{}, fmt.Errorf("topic %s: %w", r.Topic, err)
	}
	for _, p := range t.Partitions {
		if p.Leader < 0 {
			return topic{}, fmt.Errorf("%s/%d has no leader", r.Topic, p.Partition)
		}
	}
	return topic{r.Topic, t.TopicID, int32(len(t.Partitions))}, nil
}

// offsets are the earliest or the latest ones of all partitions.
func (t topic) offsets(ctx context.Context, client *kgo.Client, bound int64) (map[int32]int64, error) {
	ctx, cancel := context.WithTimeout(ctx, lookTimeout)
	defer cancel()
	req := kmsg.NewPtrListOffsetsRequest()
	req.IsolationLevel, req.Topics = 1, []kmsg.ListOffsetsRequestTopic{{Topic: t.name}} // 1: committed
	for p := range t.partitions {
		ask := kmsg.NewListOffsetsRequestTopicPartition()
		ask.Partition, ask.Timestamp = p, bound
		req.Topics[0].Partitions = append(req.Topics[0].Partitions, ask)
	}
	res, err := req.RequestWith(ctx, client)
	if err != nil {
		return nil, fmt.Errorf("list offsets: %w", err)
	}
	offsets := map[int32]int64{}
	for _, answer := range res.Topics {
		for _, p := range answer.Partitions {
			if err := kerr.ErrorForCode(p.ErrorCode); err != nil {
				return nil, fmt.Errorf("list offsets of %s: %w", t.stream(p.Partition), err)
			}
			offsets[p.Partition] = p.Offset
		}
	}
	return offsets, nil
}

// poll passes records on until it is time to look at the topic again.
func (t topic) poll(ctx context.Context, client *kgo.Client, take func([]connectors.Record) error) error {
	ctx, cancel := context.WithTimeout(ctx, lookEvery)
	defer cancel()
	for ctx.Err() == nil {
		fetches := client.PollFetches(ctx)
		for _, e := range fetches.Errors() {
			if !errors.Is(e.Err, ctx.Err()) {
				return fmt.Errorf("read %s: %w", t.stream(e.Partition), e.Err)
			}
		}
		var records []connectors.Record
		fetches.EachRecord(func(r *kgo.Record) { records = append(records, t.record(r)) })
		if len(records) == 0 {
			continue
		}
		if err := take(records); err != nil {
			return err
		}
	}
	return nil
}

func (t topic) record(from *kgo.Record) connectors.Record {
	r := t.mark(from.Partition, from.Offset+1, from.LeaderEpoch)
	if from.Attrs.IsControl() {
		return r
	}
	r.Name, r.Key, r.Body = fmt.Sprintf("%s offset %d", r.Stream, from.Offset), string(from.Key), from.Value
	for _, h := range from.Headers {
		if h.Key == "type" {
			r.Type = string(h.Value)
		}
	}
	return r
}

func (t topic) stream(partition int32) string { return fmt.Sprintf("%s/%d", t.name, partition) }

func (t topic) mark(partition int32, next int64, epoch int32) connectors.Record {
	return connectors.Record{Stream: t.stream(partition), Position: fmt.Sprintf(positionForm, next, epoch, t.id)}
}
