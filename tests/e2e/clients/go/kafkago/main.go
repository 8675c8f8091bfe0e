// The client segmentio/kafka-go. It has only the command "read" of ../../python/common.py.
package main

import (
	"context"
	"time"

	"chronik/e2e/common"

	"github.com/segmentio/kafka-go"
)

func readLog(o common.Options) {
	config := kafka.ReaderConfig{Brokers: []string{o["bootstrap"]}, Topic: o["topic"], MaxWait: time.Second}
	if o["committed"] != "" {
		config.IsolationLevel = kafka.ReadCommitted
	}
	if o["fetch-bytes"] != "" {
		config.MaxBytes = o.Int("fetch-bytes")
	}
	reader := kafka.NewReader(config)
	if o["offset"] != "" {
		common.Must(reader.SetOffset(int64(o.Int("offset"))))
	}
	if o["time"] != "" {
		common.Must(reader.SetOffsetAt(context.Background(), time.UnixMilli(int64(o.Int("time")))))
	}
	for {
		m, err := reader.FetchMessage(context.Background())
		common.Must(err)
		record := common.Read{Topic: m.Topic, Offset: m.Offset, At: m.Time, Key: m.Key, Value: m.Value}
		for _, h := range m.Headers {
			record.Headers = append(record.Headers, [2]string{h.Key, string(h.Value)})
		}
		record.Emit()
		if o.IsLast(m.Offset) {
			// Closing waits for the running fetch.
			go reader.Close()
			return
		}
	}
}

func main() {
	command, o := common.Arguments()
	map[string]func(common.Options){"read": common.EachRead(readLog)}[command](o)
}
