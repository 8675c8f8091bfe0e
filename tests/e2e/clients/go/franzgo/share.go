package main

import (
	"context"
	"fmt"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"

	"chronik/e2e/common"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

var verdicts = map[string]kgo.AckStatus{"accept": kgo.AckAccept, "release": kgo.AckRelease, "reject": kgo.AckReject}

// verdict returns the word of a job for this delivery. The last word also applies to later deliveries.
func verdict(r *kgo.Record) string {
	words := strings.Fields(string(r.Value))
	return words[min(int(r.DeliveryCount()), len(words)-1)]
}

// requests observes the requests of a worker, which sends one fetch at a time.
type requests struct {
	sync.Mutex
	fetched time.Time
	moved   time.Time
	errors  map[int32]any
}

type askedKey struct{}

func (q *requests) OnBrokerWrite(_ kgo.BrokerMetadata, key int16, _ int, wait, write time.Duration, _ error) {
	if key == kmsg.ShareFetch.Int16() {
		at := time.Now().Add(-wait - write)
		q.Lock()
		defer q.Unlock()
		q.fetched = at
	}
}

func (q *requests) OnFetchRecordBuffered(r *kgo.Record) {
	q.Lock()
	defer q.Unlock()
	r.Context = context.WithValue(r.Context, askedKey{}, q.fetched.UnixMilli())
}

func (*requests) Level() kgo.LogLevel { return kgo.LogLevelDebug }

// Log notes when a partition has a new leader. The client tells that in no other way.
func (q *requests) Log(_ kgo.LogLevel, message string, _ ...any) {
	if strings.HasPrefix(message, "migrated share cursors") || message == "metadata refresh topic partition data changed" {
		q.Lock()
		defer q.Unlock()
		q.moved = time.Now()
	}
}

func (q *requests) acknowledged(_ *kgo.Client, results kgo.ShareAckResults) {
	q.Lock()
	defer q.Unlock()
	for _, result := range results {
		if result.Err != nil {
			q.errors[result.Partition] = code(result.Err)
		}
	}
}

func (q *requests) takeErrors() map[int32]any {
	q.Lock()
	defer q.Unlock()
	taken := q.errors
	q.errors = map[int32]any{}
	return taken
}

// hasMovedSince tells whether a leader has changed at about this time or later.
func (q *requests) hasMovedSince(ms int64) bool {
	// The client logs a change shortly before or after it takes effect.
	time.Sleep(200 * time.Millisecond)
	q.Lock()
	defer q.Unlock()
	return q.moved.After(time.UnixMilli(ms).Add(-time.Second))
}

func work(o common.Options) {
	seen := &requests{errors: map[int32]any{}}
	wait := 200 * time.Millisecond
	if o["wait-ms"] != "" {
		wait = time.Duration(o.Int("wait-ms")) * time.Millisecond
	}
	client := open(o, kgo.ShareGroup(o["group"]), kgo.ConsumeTopics(o["topic"]), kgo.ShareMaxRecords(100), kgo.ShareMaxRecordsStrict(),
		kgo.FetchMaxWait(wait), kgo.WithHooks(seen), kgo.WithLogger(seen), kgo.ShareAckCallback(seen.acknowledged))
	staying, stop := context.WithCancel(ctx)
	go func() {
		<-common.Leave()
		stop()
	}()
	for staying.Err() == nil {
		records := client.PollFetches(staying).Records()
		if len(records) == 0 {
			continue
		}
		jobs, asked := [][]any{}, records[0].Context.Value(askedKey{}).(int64)
		_, missing := os.Stat(o["outage"])
		for _, r := range records {
			number, err := strconv.Atoi(strings.Fields(string(r.Value))[0])
			common.Must(err)
			word := verdict(r)
			if missing == nil {
				word = "release"
			}
			jobs = append(jobs, []any{number, r.Partition, r.DeliveryCount(), word})
		}
		common.Emit(common.F{"event": "got", "asked": asked, "at": time.Now().UnixMilli(), "jobs": jobs})
		if o["silent"] == "true" {
			<-staying.Done()
			break
		}
		time.Sleep(time.Duration(o.Int("work-ms")) * time.Millisecond)
		common.Emit(common.F{"event": "answering"})
		for i, r := range records {
			r.Ack(verdicts[jobs[i][3].(string)])
		}
		common.Must(client.FlushAcks(ctx))
		errors, at := seen.takeErrors(), time.Now().UnixMilli()
		for partition, failure := range errors {
			// The client itself reports this code for the answers that it drops after a change of the leader.
			if failure == kerr.InvalidRecordState.Code && seen.hasMovedSince(asked) {
				errors[partition] = kerr.NotLeaderForPartition.Code
			}
		}
		common.Emit(common.F{"event": "answered", "at": at, "errors": errors})
	}
	client.Close()
	common.Emit(common.F{"event": "left"})
}

func queue(o common.Options) {
	client := open(o)
	group := kmsg.IncrementalAlterConfigsRequestResource{ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: o["group"]}
	for _, config := range strings.Split(o["configs"], ",") {
		name, value, _ := strings.Cut(config, "=")
		group.Configs = append(group.Configs, kmsg.IncrementalAlterConfigsRequestResourceConfig{Name: name, Value: &value})
	}
	request := kmsg.NewPtrIncrementalAlterConfigsRequest()
	request.Resources = append(request.Resources, group)
	response, err := request.RequestWith(ctx, client)
	common.Must(err)
	common.Must(kerr.ErrorForCode(response.Resources[0].ErrorCode))
	common.Emit(common.F{"event": "finished", "count": 0})
	for leave := common.Leave(); ; {
		select {
		case <-leave:
			common.Emit(common.F{"event": "left"})
			return
		case <-time.After(100 * time.Millisecond):
		}
		// A partition that does not answer counts as 0.
		brief, cancel := context.WithTimeout(ctx, 3*time.Second)
		described, err := kadm.NewClient(client).DescribeShareGroupOffsets(brief, o["group"])
		cancel()
		if err != nil {
			// For this request, the client keeps a coordinator that refuses connections.
			fmt.Fprintln(os.Stderr, err)
			client.Close()
			client = open(o)
		}
		count := int64(0)
		described[o["group"]].Offsets.Each(func(at kadm.ShareOffset) { count += max(at.StartOffset, 0) })
		common.Emit(common.F{"event": "finished", "count": count})
	}
}
