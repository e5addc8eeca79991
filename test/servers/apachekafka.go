package servers

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"writ/internal/tools/process"
)

// KafkaCluster is a cluster of Apache Kafka, in which every broker is also a controller.
type KafkaCluster struct {
	Addrs   []string
	configs []string
	brokers []*process.Process
}

const brokerConfig = `node.id=%d
process.roles=broker,controller
log.dirs=%s
listeners=PLAINTEXT://%s,CONTROLLER://%s
controller.listener.names=CONTROLLER
controller.quorum.voters=%s
default.replication.factor=%[6]d
offsets.topic.replication.factor=%[6]d
transaction.state.log.replication.factor=%[6]d
min.insync.replicas=%[7]d
transaction.state.log.min.isr=%[7]d
offsets.topic.num.partitions=1
transaction.state.log.num.partitions=1
auto.create.topics.enable=false
initial.broker.registration.timeout.ms=300000
log.cleaner.dedupe.buffer.size=8388608
`

// ApacheKafka starts a cluster. Each broker takes several CPU seconds to start, so let subtests share it.
func ApacheKafka(t T, brokers int) *KafkaCluster {
	t.Helper()
	k := &KafkaCluster{brokers: make([]*process.Process, brokers)}
	var controllers, voters []string
	for i := range brokers {
		k.Addrs = append(k.Addrs, "127.0.0.1:"+freePort(t))
		controllers = append(controllers, "127.0.0.1:"+freePort(t))
		voters = append(voters, fmt.Sprintf("%d@%s", i, controllers[i]))
	}
	for i := range brokers {
		config := properties(t, fmt.Sprintf(brokerConfig, i, directory(t), k.Addrs[i], controllers[i], strings.Join(voters, ","), brokers, brokers/2+1))
		k.configs = append(k.configs, config)
		_, err := process.Run(context.Background(), java(t, "kafka", "kafka.tools.StorageTool", "format", "-t", "d3JpdC10ZXN0cy1rYWZrYQ", "-c", config))
		must(t, err)
	}
	for i := range brokers {
		k.brokers[i] = launch(t, syscall.SIGKILL, java(t, "kafka", "kafka.Kafka", k.configs[i]))
	}
	k.awaitReplicas(t)
	return k
}

// java returns the command that runs a class with the jars of a program of scripts/install-tool.
func java(t T, jars string, args ...string) process.Command {
	t.Helper()
	dir := "../../bin/" + jars
	if _, err := os.Stat(dir); err != nil {
		t.Skipf(`%s is not installed: run "scripts/install-tool %[1]s"`, jars)
	}
	jvm := []string{program(t, "java", "install Java 17"), "-Xmx400m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-cp", dir + "/*"}
	return process.Command{Args: append(jvm, args...), Log: filepath.Join(directory(t), "log")}
}

func properties(t T, text string) (file string) {
	t.Helper()
	file = filepath.Join(directory(t), "test.properties")
	must(t, os.WriteFile(file, []byte(text), 0o600))
	return file
}

// Kill ends a broker with SIGKILL.
func (k *KafkaCluster) Kill(broker int) { k.brokers[broker].Stop(syscall.SIGKILL, startMax) }

// Restart starts a broker that was killed, and waits until all replicas are in sync.
func (k *KafkaCluster) Restart(t T, broker int) {
	t.Helper()
	k.brokers[broker] = launch(t, syscall.SIGKILL, java(t, "kafka", "kafka.Kafka", k.configs[broker]))
	k.awaitReplicas(t)
}

func (k *KafkaCluster) awaitReplicas(t T) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), startMax)
	defer cancel()
	for i, seed := range k.Client(t).SeedBrokers() {
		must(t, k.brokers[i].Await(ctx, 200*time.Millisecond, func(ctx context.Context) error {
			res, err := kmsg.NewPtrMetadataRequest().RequestWith(ctx, seed)
			if err != nil || len(res.Brokers) < len(k.brokers) {
				return errors.Join(errors.New("not all brokers have joined"), err)
			}
			for _, topic := range res.Topics {
				for _, p := range topic.Partitions {
					if len(p.ISR) < len(p.Replicas) {
						return fmt.Errorf("a replica of %s is behind", *topic.Topic)
					}
				}
			}
			return nil
		}))
	}
}

// Client returns a client that is closed when the test ends.
func (k *KafkaCluster) Client(t T, options ...kgo.Opt) *kgo.Client {
	t.Helper()
	client, err := kgo.NewClient(append(options, kgo.SeedBrokers(k.Addrs...), kgo.DisableClientMetrics(), kgo.MetadataMinAge(100*time.Millisecond))...)
	must(t, err)
	t.Cleanup(client.Close)
	return client
}

// CreateTopic creates a topic on all brokers, with settings such as "cleanup.policy=compact".
func (k *KafkaCluster) CreateTopic(t T, name string, partitions int32, settings ...string) {
	t.Helper()
	topic := kmsg.CreateTopicsRequestTopic{Topic: name, NumPartitions: partitions, ReplicationFactor: -1}
	for _, setting := range settings {
		key, value, _ := strings.Cut(setting, "=")
		topic.Configs = append(topic.Configs, kmsg.CreateTopicsRequestTopicConfig{Name: key, Value: &value})
	}
	req := kmsg.NewPtrCreateTopicsRequest()
	req.Topics = append(req.Topics, topic)
	res, err := req.RequestWith(context.Background(), k.Client(t))
	must(t, err)
	must(t, kerr.ErrorForCode(res.Topics[0].ErrorCode))
}

// DeleteTopic deletes a topic.
func (k *KafkaCluster) DeleteTopic(t T, name string) {
	t.Helper()
	req := kmsg.NewPtrDeleteTopicsRequest()
	req.Topics = []kmsg.DeleteTopicsRequestTopic{{Topic: &name}}
	res, err := req.RequestWith(context.Background(), k.Client(t))
	must(t, err)
	must(t, kerr.ErrorForCode(res.Topics[0].ErrorCode))
}

const connectConfig = `bootstrap.servers=%s
listeners=http://127.0.0.1:%s
offset.storage.file.filename=%s/offsets
plugin.discovery=service_load
key.converter=org.apache.kafka.connect.json.JsonConverter
value.converter=org.apache.kafka.connect.json.JsonConverter
`

// Debezium runs Kafka Connect with a connector that has the given properties, and returns a function that kills
// it. Each call starts without stored offsets.
func (k *KafkaCluster) Debezium(t T, connector string) (kill func()) {
	t.Helper()
	worker := properties(t, fmt.Sprintf(connectConfig, strings.Join(k.Addrs, ","), freePort(t), directory(t)))
	return start(t, "Processing messages", syscall.SIGKILL, java(t, "debezium", "org.apache.kafka.connect.cli.ConnectStandalone", worker, properties(t, connector)))
}
