package kafka

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"writ/connectors"
	"writ/connectors/internal/web"
)

func (p *producer) Check(ctx context.Context) error {
	return p.CheckSamples(ctx, []connectors.Event{{}})
}

// CheckSamples tests that the topic of each sample event exists and that the sink may write to it. The
// topic's name may contain a placeholder whose value is not known in advance, such as {date}. Any one
// writable topic that matches the rest of the name is then enough. CheckSamples creates no topic.
func (p *producer) CheckSamples(ctx context.Context, samples []connectors.Event) error {
	web.CheckExpiry(ctx, p.Certificates, p.secrets)
	client, err := p.ready()
	if err != nil {
		return err
	}
	// Test the connection with Ping first, because it fails at once, whereas other requests are retried.
	if err := client.Ping(ctx); err != nil {
		return err
	}
	template := connectors.Template(strings.NewReplacer("{position}", "*", "{date}", "*").Replace(string(p.Topic)))
	var patterns []string
	for _, sample := range samples {
		patterns = append(patterns, template.Expand(&sample, func(value string) string { return cmp.Or(value, "*") }))
	}
	slices.Sort(patterns)
	for _, pattern := range slices.Compact(patterns) {
		if err := p.checkTopic(ctx, client, pattern); err != nil {
			return fmt.Errorf("topic %s: %w", pattern, err)
		}
	}
	return nil
}

func (p *producer) checkTopic(ctx context.Context, client *kgo.Client, pattern string) error {
	request := kmsg.NewPtrMetadataRequest()
	request.IncludeTopicAuthorizedOperations = true
	if !strings.Contains(pattern, "*") {
		request.Topics = []kmsg.MetadataRequestTopic{{Topic: &pattern}}
	}
	metadata, err := request.RequestWith(ctx, client)
	if err != nil {
		return err
	}
	var problem error
	for _, topic := range metadata.Topics {
		if topic.Topic == nil || topic.ErrorCode == kerr.UnknownTopicOrPartition.Code {
			continue
		}
		if matches, _ := path.Match(pattern, *topic.Topic); matches {
			problem = writable(topic)
			if problem == nil {
				p.warnOfTimestamps(ctx, client, *topic.Topic)
				return nil
			}
		}
	}
	if problem == nil && (len(metadata.Brokers) == 0 || !createsTopics(ctx, client, metadata.Brokers[0].NodeID)) {
		problem = errNoTopic
	}
	if problem == nil {
		p.warnOfTimestamps(ctx, client, pattern)
	}
	return problem
}

var errNoTopic = errors.New(`it does not exist, or this user may not describe it: create it, or correct "topic"`)

func writable(topic kmsg.MetadataResponseTopic) error {
	if err := kerr.ErrorForCode(topic.ErrorCode); err != nil {
		return err
	}
	// Check the permission only if the broker reports permissions. If it does not, AuthorizedOperations is
	// zero or negative.
	if allowed := topic.AuthorizedOperations; allowed > 0 && allowed&(1<<kmsg.ACLOperationWrite|1<<kmsg.ACLOperationAll) == 0 {
		return errors.New("this user lacks the permission WRITE")
	}
	for _, partition := range topic.Partitions {
		if partition.Leader < 0 {
			return fmt.Errorf("partition %d has no leader", partition.Partition)
		}
	}
	return nil
}

// createsTopics reports whether a broker says that it creates a topic on first use.
func createsTopics(ctx context.Context, client *kgo.Client, broker int32) bool {
	return settingsOf(ctx, client, kmsg.ConfigResourceTypeBroker, fmt.Sprint(broker))["auto.create.topics.enable"] == "true"
}

// settingsOf returns the configuration of a broker or a topic. It is empty if the brokers do not tell it.
func settingsOf(ctx context.Context, client *kgo.Client, resource kmsg.ConfigResourceType, name string) map[string]string {
	request := kmsg.NewPtrDescribeConfigsRequest()
	request.Resources = []kmsg.DescribeConfigsRequestResource{{ResourceType: resource, ResourceName: name}}
	response, err := request.RequestWith(ctx, client)
	if err != nil || len(response.Resources) == 0 {
		return nil
	}
	settings := map[string]string{}
	for _, c := range response.Resources[0].Configs {
		if c.Value != nil {
			settings[c.Name] = *c.Value
		}
	}
	return settings
}

const useAppendTime = "set the topic's message.timestamp.type to LogAppendTime"

// warnOfTimestamps tells an operator if a topic would delete or refuse the events of a delayed sink.
func (p *producer) warnOfTimestamps(ctx context.Context, client *kgo.Client, topic string) {
	warn := connectors.AdviceListener(ctx)
	if warn == nil || !p.eventTimes {
		return
	}
	if risk := timestampRisk(settingsOf(ctx, client, kmsg.ConfigResourceTypeTopic, topic)); risk != "" {
		warn(fmt.Sprintf("topic %s %s, because a record has its event's time: %s", topic, risk, useAppendTime))
	}
}

// timestampRisk says what a topic with the given settings does to old events, or returns "" if it keeps them.
func timestampRisk(settings map[string]string) string {
	const unlimited = time.Duration(math.MaxInt64)
	limit := func(name string) time.Duration {
		ms, err := strconv.ParseInt(settings[name], 10, 64)
		if err != nil || ms < 0 || ms > unlimited.Milliseconds() {
			return unlimited
		}
		return time.Duration(ms) * time.Millisecond
	}
	accepted := min(limit("message.timestamp.before.max.ms"), limit("message.timestamp.difference.max.ms"))
	retained := unlimited
	if strings.Contains(settings["cleanup.policy"], "delete") {
		retained = limit("retention.ms")
	}
	switch {
	case len(settings) == 0:
		return "does not show its settings, and may at once delete events that are delayed for longer than its retention"
	case settings["message.timestamp.type"] == "LogAppendTime":
		return ""
	case retained < accepted:
		return fmt.Sprintf("may at once delete events that are delayed for longer than its retention of %v", retained)
	case accepted < unlimited:
		return fmt.Sprintf("refuses events that are delayed for longer than %v", accepted)
	}
	return ""
}
