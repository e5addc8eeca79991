package kafka

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"writ/connectors"
)

const (
	requestTimeout = 10 * time.Second
	// These are the special timestamps and the isolation levels of a ListOffsets request.
	earliest, latest       = -2, -1
	uncommitted, committed = 0, 1
	// positionForm is the format of a stored position: the next offset, Kafka's leader epoch and the topic's
	// id. The epoch lets the reader detect that the log was truncated below the offset. The id lets it detect
	// that the topic was recreated.
	positionForm = "offset %d epoch %d topic %x"
)

// topic holds the metadata of the topic that a source reads.
type topic struct {
	client  *kgo.Client
	name    string
	id      [16]byte
	leaders []int32 // by partition; negative for none
}

func lookUp(ctx context.Context, client *kgo.Client, name string) (*topic, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	req := kmsg.NewPtrMetadataRequest()
	req.Topics = []kmsg.MetadataRequestTopic{{Topic: &name}}
	res, err := req.RequestWith(ctx, client)
	if err != nil {
		return nil, fmt.Errorf("look up topic %s: %w", name, err)
	}
	if len(res.Topics) != 1 {
		return nil, fmt.Errorf("the broker's answer does not mention topic %s", name)
	}
	found := res.Topics[0]
	if err := kerr.ErrorForCode(found.ErrorCode); err != nil {
		return nil, fmt.Errorf("topic %s: %w", name, err)
	}
	t := &topic{client: client, name: name, id: found.TopicID, leaders: slices.Repeat([]int32{-1}, len(found.Partitions))}
	for _, p := range found.Partitions {
		if 0 <= p.Partition && p.Partition < t.partitions() {
			t.leaders[p.Partition] = p.Leader
		}
	}
	if !slices.ContainsFunc(t.leaders, func(leader int32) bool { return leader >= 0 }) {
		return nil, fmt.Errorf("no partition of topic %s has a leader", name)
	}
	return t, nil
}

func (t *topic) partitions() int32 { return int32(len(t.leaders)) }

// sameAs reports whether two versions of the metadata describe the same topic, with the same partitions
// available for reading.
func (t *topic) sameAs(other *topic) bool {
	return t.id == other.id && slices.EqualFunc(t.leaders, other.leaders, func(a, b int32) bool { return a < 0 == (b < 0) })
}

// unavailable returns an error that names the partitions without a leader, or nil if there are none.
func (t *topic) unavailable() error {
	var streams []string
	for p := range t.partitions() {
		if t.leaders[p] < 0 {
			streams = append(streams, t.stream(p))
		}
	}
	if streams == nil {
		return nil
	}
	return fmt.Errorf("there is no leader for %s", strings.Join(streams, ", "))
}

func (t *topic) stream(partition int32) string { return fmt.Sprintf("%s/%d", t.name, partition) }

func (t *topic) mark(partition int32, next int64, epoch int32) connectors.Record {
	return connectors.Record{Stream: t.stream(partition), Position: fmt.Sprintf(positionForm, next, epoch, t.id)}
}

// parsePosition parses a stored position into the next offset to read and Kafka's leader epoch. Both are -1
// if nothing is stored.
func (t *topic) parsePosition(stored string) (next int64, epoch int32, err error) {
	if stored == "" {
		return -1, -1, nil
	}
	var id []byte
	if _, err := fmt.Sscanf(stored, positionForm, &next, &epoch, &id); err != nil || len(id) != len(t.id) {
		return 0, 0, fmt.Errorf("%q is not a position in a topic", stored)
	}
	if was := [16]byte(id); was != t.id && was != [16]byte{} { // old brokers have no ids
		return 0, 0, connectors.Stop("topic %s is not the one that was read so far: it was recreated, or the brokers were replaced", t.name)
	}
	return next, epoch, nil
}

// bounds returns the first offset and the end offset of each partition that has a leader. With an error, ends
// has the partitions for which both are known.
func (t *topic) bounds(ctx context.Context) (firsts, ends map[int32]int64, err error) {
	var noFirsts error
	var other sync.WaitGroup
	other.Go(func() { firsts, noFirsts = t.offsets(ctx, earliest, committed) })
	ends, err = t.offsets(ctx, latest, uncommitted)
	other.Wait()
	maps.DeleteFunc(ends, func(p int32, _ int64) bool {
		_, known := firsts[p]
		return !known
	})
	return firsts, ends, cmp.Or(err, noFirsts)
}

// offsets asks each partition that has a leader for its first offset at or after the timestamp "at", which
// may also be one of the constants earliest and latest. With an error, it returns the answers that it got.
func (t *topic) offsets(ctx context.Context, at int64, isolation int8) (map[int32]int64, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	req := kmsg.NewPtrListOffsetsRequest()
	req.IsolationLevel, req.Topics = isolation, []kmsg.ListOffsetsRequestTopic{{Topic: t.name}}
	for p := range t.partitions() {
		if t.leaders[p] >= 0 {
			ask := kmsg.NewListOffsetsRequestTopicPartition()
			ask.Partition, ask.Timestamp = p, at
			req.Topics[0].Partitions = append(req.Topics[0].Partitions, ask)
		}
	}
	offsets := map[int32]int64{}
	cause := errors.New("the brokers left them out")
	for _, shard := range t.client.RequestSharded(ctx, req) {
		if shard.Err != nil {
			cause = shard.Err
			continue
		}
		for _, answer := range shard.Resp.(*kmsg.ListOffsetsResponse).Topics {
			for _, p := range answer.Partitions {
				if err := kerr.ErrorForCode(p.ErrorCode); err != nil {
					cause = err
				} else {
					offsets[p.Partition] = p.Offset
				}
			}
		}
	}
	var missing []string
	for p := range t.partitions() {
		if _, answered := offsets[p]; !answered && t.leaders[p] >= 0 {
			missing = append(missing, fmt.Sprintf("%s at broker %d", t.stream(p), t.leaders[p]))
		}
	}
	if missing != nil {
		return offsets, fmt.Errorf("cannot get the offsets of %.500s: %w", strings.Join(missing, ", "), cause)
	}
	return offsets, nil
}

// checkPermission tests the READ permission by fetching from the end of a partition. A user may be allowed to
// describe a topic but not to read it.
func (t *topic) checkPermission(ctx context.Context) error {
	ends, err := t.offsets(ctx, latest, uncommitted)
	if err != nil {
		return err
	}
	if _, err := t.fetch(ctx, 0, ends[0], 0); err != nil {
		return fmt.Errorf("read %s: %w", t.stream(0), err)
	}
	return nil
}

// fetch asks a partition's leader for a few committed batches from an offset on. It returns nil if the answer
// says nothing about them, as when the client has exceeded a quota.
func (t *topic) fetch(ctx context.Context, partition int32, offset int64, wait time.Duration) (*kmsg.FetchResponseTopicPartition, error) {
	ask := kmsg.NewFetchRequestTopicPartition()
	ask.Partition = partition
	ask.FetchOffset = offset
	ask.PartitionMaxBytes = 16 << 10
	req := kmsg.NewPtrFetchRequest()
	req.IsolationLevel = committed
	req.MinBytes = 1
	req.MaxWaitMillis = int32(wait.Milliseconds())
	req.Topics = []kmsg.FetchRequestTopic{{Topic: t.name, TopicID: t.id, Partitions: []kmsg.FetchRequestTopicPartition{ask}}}
	res, err := req.RequestWith(ctx, t.client.Broker(int(t.leaders[partition])))
	if err != nil {
		return nil, err
	}
	if res.ErrorCode != 0 || len(res.Topics) != 1 || len(res.Topics[0].Partitions) != 1 {
		return nil, kerr.ErrorForCode(res.ErrorCode)
	}
	answer := &res.Topics[0].Partitions[0]
	if answer.ErrorCode != 0 || res.ThrottleMillis > 0 {
		return nil, kerr.ErrorForCode(answer.ErrorCode)
	}
	return answer, nil
}

// place says where to start reading: at a consumer group's offsets, at the given offsets, or at a time.
type place struct {
	group   string
	offsets map[int32]int64
	at      int64
}

func parsePlace(text string) (place, error) {
	if at, ok := map[string]int64{"earliest": earliest, "latest": latest}[text]; ok {
		return place{at: at}, nil
	}
	if group, ok := strings.CutPrefix(text, "group:"); ok && group != "" {
		return place{group: group}, nil
	}
	if at, err := time.Parse(time.RFC3339, text); err == nil && at.UnixMilli() >= 0 {
		return place{at: at.UnixMilli()}, nil
	}
	offsets := map[int32]int64{}
	for pair := range strings.SplitSeq(text, ",") {
		left, right, _ := strings.Cut(strings.TrimSpace(pair), ":")
		partition, bad := strconv.ParseUint(left, 10, 31)
		offset, worse := strconv.ParseUint(right, 10, 63)
		if _, twice := offsets[int32(partition)]; bad != nil || worse != nil || twice {
			return place{}, errors.New(`write "earliest", "latest", "group:NAME", a time such as "2026-01-05T10:00:00Z", or the next offset of each partition, such as "0:120,1:88"`)
		}
		offsets[int32(partition)] = int64(offset)
	}
	return place{offsets: offsets}, nil
}

// find resolves a starting point, such as a time or a consumer group, into an offset for each partition. For
// a consumer group or a list of offsets, the result may lack some partitions.
func (t *topic) find(ctx context.Context, to place) (offsets map[int32]int64, err error) {
	if err := t.unavailable(); err != nil {
		return nil, err
	}
	if to.group == "" && to.offsets == nil {
		return t.offsetsAt(ctx, to.at)
	}
	firsts, ends, err := t.bounds(ctx)
	offsets = to.offsets
	if err == nil && to.group != "" {
		offsets, err = t.groupOffsets(ctx, to.group, firsts, ends)
	}
	if err != nil {
		return nil, err
	}
	for p, offset := range offsets {
		if p >= t.partitions() {
			return nil, fmt.Errorf("topic %s has no partition %d", t.name, p)
		}
		if offset < firsts[p] || offset > ends[p] {
			return nil, fmt.Errorf("%s can be read from offsets %d to %d, not from %d", t.stream(p), firsts[p], ends[p], offset)
		}
	}
	return offsets, nil
}

func (t *topic) offsetsAt(ctx context.Context, at int64) (map[int32]int64, error) {
	// Fetch the end offsets first. They are used for partitions that have no record at or after the given
	// time. If they were fetched second, a record that arrives between the two requests would be skipped.
	ends, err := t.offsets(ctx, latest, committed)
	if err != nil || at == latest {
		return ends, err
	}
	offsets, err := t.offsets(ctx, at, committed)
	for p, offset := range offsets {
		if offset < 0 { // no record is that recent
			offsets[p] = ends[p]
		}
	}
	return offsets, err
}

// groupOffsets returns the offsets that a consumer group has committed. For an empty partition without a
// committed offset, it returns the partition's first offset.
func (t *topic) groupOffsets(ctx context.Context, group string, firsts, ends map[int32]int64) (map[int32]int64, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	req := kmsg.NewPtrOffsetFetchRequest()
	req.Group, req.RequireStable, req.Topics = group, true, []kmsg.OffsetFetchRequestTopic{{Topic: t.name}}
	for p := range t.partitions() {
		req.Topics[0].Partitions = append(req.Topics[0].Partitions, p)
	}
	res, err := req.RequestWith(ctx, t.client)
	offsets := map[int32]int64{}
	if err == nil {
		err = kerr.ErrorForCode(res.ErrorCode)
		for _, answer := range res.Topics {
			for _, p := range answer.Partitions {
				if err = errors.Join(err, kerr.ErrorForCode(p.ErrorCode)); p.Offset >= 0 {
					offsets[p.Partition] = p.Offset
				}
			}
		}
	}
	if err != nil {
		return nil, fmt.Errorf("fetch the offsets of group %q: %w", group, err)
	}
	if len(offsets) == 0 {
		return nil, fmt.Errorf("group %q has committed no offsets for topic %s", group, t.name)
	}
	for p, first := range firsts {
		if _, ok := offsets[p]; !ok && first == ends[p] {
			offsets[p] = first
		}
	}
	return offsets, nil
}

func (t *topic) errNoOffset(partition int32) error {
	return fmt.Errorf(`there is no offset to start %s at: give one for every partition, such as "0:120,1:88"`, t.stream(partition))
}
