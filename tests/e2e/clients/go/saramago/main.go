// The client sarama. It is also built with the release in ../sarama-1.43.mod. Commands: see ../../python/common.py.
package main

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"chronik/e2e/common"

	"github.com/IBM/sarama"
	"github.com/xdg-go/scram"
)

var codecs = map[string]sarama.CompressionCodec{
	"none":   sarama.CompressionNone,
	"gzip":   sarama.CompressionGZIP,
	"snappy": sarama.CompressionSnappy,
	"lz4":    sarama.CompressionLZ4,
	"zstd":   sarama.CompressionZSTD,
}

// scramClient connects sarama with a library for SCRAM, which sarama does not contain.
type scramClient struct {
	hash scram.HashGeneratorFcn
	*scram.ClientConversation
}

func (c *scramClient) Begin(user, password, authorization string) error {
	client, err := c.hash.NewClient(user, password, authorization)
	if err == nil {
		c.ClientConversation = client.NewConversation()
	}
	return err
}

// token is a sarama.AccessTokenProvider.
type token string

func (t token) Token() (*sarama.AccessToken, error) {
	return &sarama.AccessToken{Token: string(t)}, nil
}

func config(o common.Options) *sarama.Config {
	c := sarama.NewConfig()
	c.Net.TLS.Config = o.TLS()
	c.Net.TLS.Enable = c.Net.TLS.Config != nil
	c.Net.SASL.Enable = o["mechanism"] != ""
	c.Net.SASL.Mechanism = sarama.SASLMechanism(o["mechanism"])
	c.Net.SASL.User, c.Net.SASL.Password = o["user"], o["password"]
	c.Net.SASL.TokenProvider = token(o.Token())
	name, realm := o.Principal()
	c.Net.SASL.GSSAPI = sarama.GSSAPIConfig{AuthType: sarama.KRB5_KEYTAB_AUTH, KeyTabPath: o["keytab"], KerberosConfigPath: o["krb5-conf"],
		ServiceName: "kafka", Username: name, Realm: realm, DisablePAFXFAST: true}
	if o["sasl-version"] != "" {
		c.Net.SASL.Version = int16(o.Int("sasl-version"))
		// sarama refuses version 0 together with ApiVersions.
		c.ApiVersionsRequest = c.Net.SASL.Version != sarama.SASLHandshakeV0
	}
	hash := scram.SHA256
	if o["mechanism"] == sarama.SASLTypeSCRAMSHA512 {
		hash = scram.SHA512
	}
	c.Net.SASL.SCRAMClientGeneratorFunc = func() sarama.SCRAMClient { return &scramClient{hash: hash} }
	c.Version = sarama.MaxVersion
	c.Producer.Return.Successes = true
	// The default is acks=1: the broker may acknowledge a record before consumers can read it.
	c.Producer.RequiredAcks = sarama.WaitForAll
	// The default of three attempts lasts for 300 ms, which is less than an outage in the tests.
	c.Producer.Retry.Max = 100
	c.Consumer.Offsets.Initial = sarama.OffsetOldest
	c.Consumer.MaxWaitTime = 200 * time.Millisecond
	return c
}

func hosts(o common.Options) []string { return []string{o["bootstrap"]} }

func read(m *sarama.ConsumerMessage) common.Read {
	headers := [][2]string{}
	for _, h := range m.Headers {
		headers = append(headers, [2]string{string(h.Key), string(h.Value)})
	}
	return common.Read{Topic: m.Topic, Partition: m.Partition, Offset: m.Offset, At: m.Timestamp, Key: m.Key, Value: m.Value, Headers: headers}
}

func produce(o common.Options) {
	c := config(o)
	c.Producer.Compression = codecs[o["codec"]]
	c.Producer.Flush.Frequency = 20 * time.Millisecond
	if o["idempotent"] == "true" {
		c.Producer.Idempotent = true
		c.Net.MaxOpenRequests = 1
	}
	if o["transaction"] != "" {
		c.Producer.Idempotent = true
		c.Net.MaxOpenRequests = 1
		c.Producer.Transaction.ID = o["transaction"]
	}
	producer, err := sarama.NewSyncProducer(hosts(o), c)
	common.Must(err)
	if o["transaction"] != "" {
		common.Must(producer.BeginTxn())
	}
	messages := []*sarama.ProducerMessage{}
	for i := range o.Int("count") {
		key, value, headers, at := o.Record(i)
		message := &sarama.ProducerMessage{Topic: o["topic"], Timestamp: at}
		if key != nil {
			message.Key = sarama.ByteEncoder(key)
		}
		if value != nil {
			message.Value = sarama.ByteEncoder(value)
		}
		for _, h := range headers {
			message.Headers = append(message.Headers, sarama.RecordHeader{Key: []byte(h[0]), Value: []byte(h[1])})
		}
		messages = append(messages, message)
	}
	err = producer.SendMessages(messages)
	// The text of the list has only the number of errors.
	if failed, isList := err.(sarama.ProducerErrors); isList {
		err = failed[0]
	}
	common.Must(err)
	o.Hold()
	if o["abort"] != "" {
		common.Must(producer.AbortTxn())
	} else if o["transaction"] != "" {
		common.Must(producer.CommitTxn())
	}
	common.Must(producer.Close())
	common.Emit(common.F{"event": "produced", "count": len(messages)})
}

func consume(o common.Options) {
	c := config(o)
	if o["committed"] != "" {
		c.Consumer.IsolationLevel = sarama.ReadCommitted
	}
	consumer, err := sarama.NewConsumer(hosts(o), c)
	common.Must(err)
	all := make(chan *sarama.ConsumerMessage)
	for _, topic := range o.Topics() {
		partitions, err := consumer.Partitions(topic)
		common.Must(err)
		for _, p := range partitions {
			one, err := consumer.ConsumePartition(topic, p, sarama.OffsetOldest)
			common.Must(err)
			go func() {
				for m := range one.Messages() {
					all <- m
				}
			}()
		}
	}
	count, limit := 0, time.After(common.Timeout)
	for count < o.Int("count") {
		select {
		case m := <-all:
			read(m).Emit()
			count++
		case <-limit:
			common.Must(errors.New("timed out"))
		}
	}
	common.Emit(common.F{"event": "end", "count": count})
}

func readLog(o common.Options) {
	c := config(o)
	c.Consumer.MaxWaitTime = 100 * time.Millisecond
	if o["committed"] != "" {
		c.Consumer.IsolationLevel = sarama.ReadCommitted
	}
	if o["fetch-bytes"] != "" {
		c.Consumer.Fetch.Default = int32(o.Int("fetch-bytes"))
	}
	client := value(sarama.NewClient(hosts(o), c))
	defer client.Close()
	start := sarama.OffsetOldest
	if o["offset"] != "" {
		start = int64(o.Int("offset"))
	}
	if o["time"] != "" {
		start = value(client.GetOffset(o["topic"], 0, int64(o.Int("time"))))
	}
	partition := value(value(sarama.NewConsumerFromClient(client)).ConsumePartition(o["topic"], 0, start))
	defer partition.Close()
	for m := range partition.Messages() {
		read(m).Emit()
		if o.IsLast(m.Offset) {
			return
		}
	}
}

// member handles the sessions of a group member. Each session is one generation of the group.
type member struct {
	sink *common.Sink
	lock *sync.Mutex
}

func (member) Setup(s sarama.ConsumerGroupSession) error {
	held := map[string][]int32{}
	for topic, partitions := range s.Claims() {
		held[topic] = append([]int32{}, partitions...)
	}
	common.EmitPartitions("assigned", held)
	return nil
}

func (member) Cleanup(s sarama.ConsumerGroupSession) error {
	held := map[string][]int32{}
	for topic, partitions := range s.Claims() {
		held[topic] = append([]int32{}, partitions...)
	}
	common.EmitPartitions("revoked", held)
	return nil
}

func (m member) ConsumeClaim(s sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for {
		select {
		case message, open := <-claim.Messages():
			if !open {
				return nil
			}
			m.lock.Lock()
			m.sink.Record(read(message))
			m.sink.Flush()
			m.lock.Unlock()
			s.MarkMessage(message, "")
		case <-s.Context().Done():
			return nil
		}
	}
}

func group(o common.Options) {
	c := config(o)
	c.Consumer.Group.Session.Timeout = 6 * time.Second
	c.Consumer.Group.Heartbeat.Interval = 300 * time.Millisecond
	c.Consumer.Offsets.AutoCommit.Interval = 200 * time.Millisecond
	c.Consumer.Group.Rebalance.GroupStrategies = []sarama.BalanceStrategy{sarama.NewBalanceStrategyRange()}
	switch o["strategy"] {
	case "roundrobin":
		c.Consumer.Group.Rebalance.GroupStrategies = []sarama.BalanceStrategy{sarama.NewBalanceStrategyRoundRobin()}
	case "sticky":
		c.Consumer.Group.Rebalance.GroupStrategies = []sarama.BalanceStrategy{sarama.NewBalanceStrategySticky()}
	}
	c.Consumer.Group.InstanceId = o["instance"]
	group, err := sarama.NewConsumerGroup(hosts(o), o["group"], c)
	common.Must(err)
	ctx, stop := context.WithCancel(context.Background())
	leave := common.Leave()
	go func() { <-leave; stop() }()
	me := member{o.Sink(), &sync.Mutex{}}
	for ctx.Err() == nil {
		if err := group.Consume(ctx, o.Topics(), me); err != nil {
			common.Emit(common.F{"event": "warning", "text": err.Error()})
		}
	}
	common.Must(group.Close())
	common.Emit(common.F{"event": "left"})
}

func commit(o common.Options) {
	client, err := sarama.NewClient(hosts(o), config(o))
	common.Must(err)
	offsets, err := sarama.NewOffsetManagerFromClient(o["group"], client)
	common.Must(err)
	partition, err := offsets.ManagePartition(o["topic"], int32(o.Int("partition")))
	common.Must(err)
	partition.MarkOffset(int64(o.Int("offset")), o["metadata"])
	offsets.Commit()
	common.Must(partition.Close())
	common.Must(offsets.Close())
	common.Emit(common.F{"event": "committed", "offset": o.Int("offset"), "metadata": o["metadata"]})
}

func committed(o common.Options) {
	adm, err := sarama.NewClusterAdmin(hosts(o), config(o))
	common.Must(err)
	all, err := adm.ListConsumerGroupOffsets(o["group"], map[string][]int32{o["topic"]: {int32(o.Int("partition"))}})
	common.Must(err)
	at := all.GetBlock(o["topic"], int32(o.Int("partition")))
	common.Emit(common.F{"event": "committed", "offset": at.Offset, "metadata": at.Metadata})
}

// code returns the error code of a call. Sarama wraps the broker's error in its own types.
func code(err error) any {
	if err == nil {
		return 0
	}
	if topic, ok := errors.AsType[*sarama.TopicError](err); ok {
		return int16(topic.Err)
	}
	if partition, ok := errors.AsType[*sarama.TopicPartitionError](err); ok {
		return int16(partition.Err)
	}
	if plain, ok := errors.AsType[sarama.KError](err); ok {
		return int16(plain)
	}
	return err.Error()
}

func value[T any](v T, err error) T {
	common.Must(err)
	return v
}

func admin(o common.Options) {
	client := value(sarama.NewClient(hosts(o), config(o)))
	adm := value(sarama.NewClusterAdminFromClient(client))
	topic, group := o["prefix"]+"-topic", o["prefix"]+"-group"
	emit := func(step string, fields common.F) {
		fields["step"] = step
		common.Emit(fields)
	}
	create := func(topic, retention string) any {
		return code(adm.CreateTopic(topic, &sarama.TopicDetail{
			NumPartitions: 3, ReplicationFactor: 1, ConfigEntries: map[string]*string{"retention.ms": &retention},
		}, false))
	}
	isListed := func() bool { _, has := value(adm.ListTopics())[topic]; return has }
	described := func() *sarama.TopicMetadata { return value(adm.DescribeTopics([]string{topic}))[0] }
	config := func() sarama.ConfigEntry {
		return value(adm.DescribeConfig(sarama.ConfigResource{Type: sarama.TopicResource, Name: topic, ConfigNames: []string{"retention.ms"}}))[0]
	}
	offsets := func() common.F {
		return common.F{
			"earliest": value(client.GetOffset(topic, 0, sarama.OffsetOldest)),
			"latest":   value(client.GetOffset(topic, 0, sarama.OffsetNewest)),
		}
	}
	hasGroup := func() bool { _, has := value(adm.ListConsumerGroups())[group]; return has }

	brokers, controller, err := adm.DescribeCluster()
	common.Must(err)
	emit("cluster", common.F{"brokers": len(brokers), "controller": controller >= 0})
	emit("create_topic", common.F{"error": create(topic, "3600000")})
	emit("create_topic_again", common.F{"error": create(topic, "3600000")})
	emit("create_bad_config", common.F{"error": create(topic+"-bad", "soon")})
	emit("create_bad_name", common.F{"error": create("not/a/topic", "1")})
	emit("list_topics", common.F{"has": common.Eventually(isListed)})
	led := true
	for _, p := range described().Partitions {
		led = led && p.Leader >= 0
	}
	emit("describe_topic", common.F{"partitions": len(described().Partitions), "led": led})
	emit("create_partitions", common.F{"error": code(adm.CreatePartitions(topic, 5, nil, false))})
	emit("partitions_created", common.F{"has": common.Eventually(func() bool { return len(described().Partitions) == 5 })})
	emit("describe_configs", common.F{"value": config().Value, "default": config().Default})
	longer, shorter := "7200000", "1800000"
	emit("alter_configs", common.F{"error": code(adm.IncrementalAlterConfig(sarama.TopicResource, topic, map[string]sarama.IncrementalAlterConfigsEntry{
		"retention.ms": {Operation: sarama.IncrementalAlterConfigsOperationSet, Value: &longer},
	}, false))})
	emit("configs_altered", common.F{"has": common.Eventually(func() bool { return config().Value == longer })})
	emit("alter_configs_whole", common.F{"error": code(adm.AlterConfig(sarama.TopicResource, topic, map[string]*string{"retention.ms": &shorter}, false))})
	emit("configs_altered_whole", common.F{"has": common.Eventually(func() bool { return config().Value == shorter })})
	broker := value(adm.DescribeConfig(sarama.ConfigResource{Type: sarama.BrokerResource, Name: fmt.Sprint(brokers[0].ID()), ConfigNames: []string{"log.retention.ms"}}))
	emit("describe_broker_configs", common.F{"has": len(broker) == 1})

	c := client.Config()
	c.Producer.Partitioner = sarama.NewManualPartitioner
	producer := value(sarama.NewSyncProducerFromClient(client))
	for i := range 10 {
		_, _, err := producer.SendMessage(&sarama.ProducerMessage{Topic: topic, Partition: 0, Value: sarama.StringEncoder(fmt.Sprint(i))})
		common.Must(err)
	}
	emit("list_offsets", offsets())
	emit("delete_records", common.F{"error": code(adm.DeleteRecords(topic, map[int32]int64{0: 4}))})
	emit("records_deleted", offsets())

	commit(common.Options{"bootstrap": o["bootstrap"], "group": group, "topic": topic, "partition": "0", "offset": "7"})
	emit("list_groups", common.F{"has": hasGroup()})
	seen := value(adm.DescribeConsumerGroups([]string{group}))[0]
	emit("describe_group", common.F{"state": seen.State, "members": len(seen.Members)})
	held := value(adm.ListConsumerGroupOffsets(group, nil))
	emit("group_offsets", common.F{"offset": held.GetBlock(topic, 0).Offset})
	emit("delete_group_offsets", common.F{"error": code(adm.DeleteConsumerGroupOffset(group, topic, 0))})
	emit("delete_group", common.F{"error": code(adm.DeleteConsumerGroup(group))})
	emit("group_deleted", common.F{"has": hasGroup()})
	dirs, err := adm.DescribeLogDirs([]int32{brokers[0].ID()})
	emit("describe_log_dirs", common.F{"error": code(err), "has": len(dirs) > 0})
	_, err = adm.DescribeClientQuotas(nil, false)
	emit("describe_client_quotas", common.F{"error": code(err)})
	emit("delete_topic", common.F{"error": code(adm.DeleteTopic(topic))})
	emit("topic_deleted", common.F{"has": common.Eventually(func() bool { return !isListed() })})
}

func main() {
	command, o := common.Arguments()
	map[string]func(common.Options){
		"produce": produce, "consume": consume, "group": group, "commit": commit, "committed": committed, "admin": admin,
		"read": common.EachRead(readLog),
	}[command](o)
}
