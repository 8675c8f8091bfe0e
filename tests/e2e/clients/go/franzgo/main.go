// The client franz-go, which supports the newest protocol versions. Commands: see ../../python/common.py.
package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"chronik/e2e/common"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/oauth"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"
)

var codecs = map[string]kgo.CompressionCodec{
	"none":   kgo.NoCompression(),
	"gzip":   kgo.GzipCompression(),
	"snappy": kgo.SnappyCompression(),
	"lz4":    kgo.Lz4Compression(),
	"zstd":   kgo.ZstdCompression(),
}

var ctx = context.Background()

// mechanism returns how the client authenticates, or nil.
func mechanism(o common.Options) sasl.Mechanism {
	switch o["mechanism"] {
	case "SCRAM-SHA-256":
		return scram.Auth{User: o["user"], Pass: o["password"]}.AsSha256Mechanism()
	case "SCRAM-SHA-512":
		return scram.Auth{User: o["user"], Pass: o["password"]}.AsSha512Mechanism()
	case "PLAIN":
		return plain.Auth{User: o["user"], Pass: o["password"]}.AsMechanism()
	case "OAUTHBEARER":
		return oauth.Auth{Token: o.Token()}.AsMechanism()
	case "GSSAPI":
		return gssapi(o, "kafka")
	}
	return nil
}

func open(o common.Options, more ...kgo.Opt) *kgo.Client {
	if config := o.TLS(); config != nil {
		more = append(more, kgo.DialTLSConfig(config))
	}
	if login := mechanism(o); login != nil {
		more = append(more, kgo.SASL(login))
	}
	client, err := kgo.NewClient(append([]kgo.Opt{
		kgo.SeedBrokers(strings.Split(o["bootstrap"], ",")...),
		kgo.MetadataMinAge(100 * time.Millisecond),
		kgo.AllowAutoTopicCreation(),
	}, more...)...)
	common.Must(err)
	return client
}

func read(r *kgo.Record) common.Read {
	headers := [][2]string{}
	for _, h := range r.Headers {
		headers = append(headers, [2]string{h.Key, string(h.Value)})
	}
	return common.Read{Topic: r.Topic, Partition: r.Partition, Offset: r.Offset, At: r.Timestamp, Key: r.Key, Value: r.Value, Headers: headers}
}

func produce(o common.Options) {
	options := []kgo.Opt{kgo.ProducerBatchCompression(codecs[o["codec"]])}
	if o["idempotent"] != "true" {
		options = append(options, kgo.DisableIdempotentWrite(), kgo.MaxProduceRequestsInflightPerBroker(1))
	}
	if o["transaction"] != "" {
		options = []kgo.Opt{options[0], kgo.TransactionalID(o["transaction"])}
	}
	client := open(o, options...)
	if o["transaction"] != "" {
		common.Must(client.BeginTransaction())
	}
	records := []*kgo.Record{}
	for i := range o.Int("count") {
		key, value, headers, at := o.Record(i)
		record := &kgo.Record{Topic: o["topic"], Key: key, Value: value, Timestamp: at}
		for _, h := range headers {
			record.Headers = append(record.Headers, kgo.RecordHeader{Key: h[0], Value: []byte(h[1])})
		}
		records = append(records, record)
	}
	common.Must(client.ProduceSync(ctx, records...).FirstErr())
	o.Hold()
	if o["transaction"] != "" {
		common.Must(client.EndTransaction(ctx, kgo.TransactionEndTry(o["abort"] == "")))
	}
	client.Close()
	common.Emit(common.F{"event": "produced", "count": len(records)})
}

func consume(o common.Options) {
	level := kgo.ReadUncommitted()
	if o["committed"] != "" {
		level = kgo.ReadCommitted()
	}
	client := open(o, kgo.ConsumeTopics(o.Topics()...), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()), kgo.FetchMaxWait(500*time.Millisecond), kgo.FetchIsolationLevel(level))
	within, cancel := context.WithTimeout(ctx, common.Timeout)
	defer cancel()
	count := 0
	for count < o.Int("count") && within.Err() == nil {
		fetches := client.PollFetches(within)
		if err := fetches.Err(); err != nil && !errors.Is(err, context.DeadlineExceeded) {
			common.Must(err)
		}
		fetches.EachRecord(func(r *kgo.Record) {
			read(r).Emit()
			count++
		})
	}
	client.Close()
	common.Emit(common.F{"event": "end", "count": count})
}

func readLog(o common.Options) {
	start := kgo.NewOffset().AtStart()
	if o["offset"] != "" {
		start = kgo.NewOffset().At(int64(o.Int("offset")))
	}
	if o["time"] != "" {
		start = kgo.NewOffset().AfterMilli(int64(o.Int("time")))
	}
	options := []kgo.Opt{kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{o["topic"]: {0: start}}), kgo.FetchMaxWait(50 * time.Millisecond)}
	if o["committed"] != "" {
		options = append(options, kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	}
	if o["fetch-bytes"] != "" {
		options = append(options, kgo.FetchMaxPartitionBytes(int32(o.Int("fetch-bytes"))))
	}
	client := open(o, options...)
	defer client.Close()
	for {
		fetches := client.PollFetches(ctx)
		common.Must(fetches.Err())
		for _, r := range fetches.Records() {
			read(r).Emit()
			if o.IsLast(r.Offset) {
				return
			}
		}
	}
}

func group(o common.Options) {
	balancer := kgo.RangeBalancer()
	switch o["strategy"] {
	case "cooperative-sticky":
		balancer = kgo.CooperativeStickyBalancer()
	case "roundrobin":
		balancer = kgo.RoundRobinBalancer()
	case "uniform":
		// The name that the client has for it.
		balancer = kgo.StickyBalancer()
	}
	var mutex sync.Mutex
	held := map[string]map[int32]bool{}
	tell := func() {
		all := map[string][]int32{}
		for topic, partitions := range held {
			for p := range partitions {
				all[topic] = append(all[topic], p)
			}
		}
		common.EmitPartitions("assigned", all)
	}
	change := func(with map[string][]int32, have bool) {
		mutex.Lock()
		defer mutex.Unlock()
		for topic, partitions := range with {
			if held[topic] == nil {
				held[topic] = map[int32]bool{}
			}
			for _, p := range partitions {
				if have {
					held[topic][p] = true
				} else {
					delete(held[topic], p)
				}
			}
		}
		if have {
			tell()
		} else {
			common.EmitPartitions("revoked", with)
		}
	}
	session := 6 * time.Second
	if o["session-ms"] != "" {
		session = time.Duration(o.Int("session-ms")) * time.Millisecond
	}
	options := []kgo.Opt{
		kgo.ConsumerGroup(o["group"]),
		kgo.ConsumeTopics(o.Topics()...),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()),
		kgo.Balancers(balancer),
		kgo.SessionTimeout(session),
		kgo.HeartbeatInterval(300 * time.Millisecond),
		kgo.DisableAutoCommit(),
		kgo.FetchMaxWait(200 * time.Millisecond),
		kgo.OnPartitionsAssigned(func(_ context.Context, _ *kgo.Client, with map[string][]int32) { change(with, true) }),
		kgo.OnPartitionsRevoked(func(_ context.Context, _ *kgo.Client, with map[string][]int32) { change(with, false) }),
		kgo.OnPartitionsLost(func(_ context.Context, _ *kgo.Client, with map[string][]int32) { change(with, false) }),
	}
	if o["instance"] != "" {
		options = append(options, kgo.InstanceID(o["instance"]))
	}
	if o["protocol"] == "consumer" {
		options = append(options, kgo.ServerSideBalancer())
	}
	if strings.HasPrefix(o["topics"], "^") {
		options = append(options, kgo.ConsumeRegex())
	}
	client := open(o, options...)
	leave, sink := common.Leave(), o.Sink()
	for stopped := false; !stopped; {
		select {
		case <-leave:
			stopped = true
		default:
			brief, cancel := context.WithTimeout(ctx, 200*time.Millisecond)
			client.PollRecords(brief, 5000).EachRecord(func(r *kgo.Record) { sink.Record(read(r)) })
			cancel()
			sink.Flush()
			commit, cancel := context.WithTimeout(ctx, 10*time.Second)
			if err := client.CommitUncommittedOffsets(commit); err != nil {
				common.Emit(common.F{"event": "warning", "text": err.Error()})
			}
			cancel()
		}
	}
	client.Close()
	common.Emit(common.F{"event": "left"})
}

func lines(o common.Options) {
	client := open(o, kgo.ProducerBatchCompression(codecs[o["codec"]]), kgo.ProducerLinger(5*time.Millisecond), kgo.MaxBufferedRecords(100_000))
	file, err := os.Open(o["file"])
	common.Must(err)
	var acked, refused atomic.Int64
	lines := bufio.NewScanner(file)
	lines.Buffer(make([]byte, 1<<20), 1<<20)
	for lines.Scan() {
		value := append([]byte{}, lines.Bytes()...)
		client.Produce(ctx, &kgo.Record{Topic: o["topic"], Value: value}, func(_ *kgo.Record, err error) {
			if err != nil {
				refused.Add(1)
			} else if n := acked.Add(1); n%50_000 == 0 {
				common.Emit(common.F{"event": "progress", "acked": n})
			}
		})
	}
	common.Must(lines.Err())
	common.Must(client.Flush(ctx))
	client.Close()
	common.Emit(common.F{"event": "produced", "count": acked.Load(), "refused": refused.Load()})
}

func sequence(o common.Options) {
	// A broker that stops or dies can close a connection before its first response. By default that fails records.
	client := open(o, kgo.AlwaysRetryEOF(), kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerLinger(5*time.Millisecond), kgo.RequestTimeoutOverhead(10*time.Second))
	leave, keys, partitions := common.Leave(), o.Int("keys"), o.Int("partitions")
	pause := 20
	if o["pause-ms"] != "" {
		pause = o.Int("pause-ms")
	}
	pace := time.NewTicker(time.Duration(pause) * time.Millisecond)
	value := 0
	for stopped := false; !stopped; {
		select {
		case <-leave:
			stopped = true
		case <-pace.C:
			for range 10 {
				number, key := value, value%keys
				record := &kgo.Record{
					Topic: o["topic"], Partition: int32(key % partitions),
					Key: fmt.Appendf(nil, "%s-%d", o["name"], key), Value: fmt.Appendf(nil, "%s:%d", o["name"], number),
				}
				client.Produce(ctx, record, func(r *kgo.Record, err error) {
					if err != nil {
						common.Emit(common.F{"event": "refused", "value": number, "why": err.Error()})
					} else {
						common.Emit(common.F{"event": "acknowledged", "value": number, "partition": r.Partition, "offset": r.Offset})
					}
				})
				value++
			}
		}
	}
	common.Must(client.Flush(ctx))
	client.Close()
	common.Emit(common.F{"event": "left"})
}

func commit(o common.Options) {
	client := open(o)
	offsets := kadm.Offsets{}
	offsets.Add(kadm.Offset{Topic: o["topic"], Partition: int32(o.Int("partition")), At: int64(o.Int("offset")), LeaderEpoch: -1, Metadata: o["metadata"]})
	common.Must(kadm.NewClient(client).CommitAllOffsets(ctx, o["group"], offsets))
	client.Close()
	common.Emit(common.F{"event": "committed", "offset": o.Int("offset"), "metadata": o["metadata"]})
}

func committed(o common.Options) {
	client := open(o)
	all, err := kadm.NewClient(client).FetchOffsetsForTopics(ctx, o["group"], o["topic"])
	common.Must(err)
	at, _ := all.Lookup(o["topic"], int32(o.Int("partition")))
	client.Close()
	common.Emit(common.F{"event": "committed", "offset": at.At, "metadata": at.Metadata})
}

func code(err error) any {
	if err == nil {
		return 0
	}
	if known, ok := errors.AsType[*kerr.Error](err); ok {
		return known.Code
	}
	return err.Error()
}

func main() {
	command, o := common.Arguments()
	map[string]func(common.Options){
		"produce": produce, "consume": consume, "group": group, "lines": lines, "sequence": sequence, "commit": commit, "committed": committed, "admin": admin,
		"work": work, "queue": queue, "ticket": ticket, "create": create, "read": common.EachRead(readLog),
	}[command](o)
}
