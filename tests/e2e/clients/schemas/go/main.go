// A client of the schema registry with franz-go, with the commands of ../client.py.
package main

import (
	"bufio"
	"context"
	"crypto/tls"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/hamba/avro/v2"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sr"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/dynamicpb"
	"google.golang.org/protobuf/types/known/timestamppb"
)

const idHeader = "__value_schema_id"

var settings struct{ Bootstrap, User, Password string }

type topic struct {
	Name, Schema, Message string
	Format                sr.SchemaType
	InHeader              bool `json:"in_header"`
	Value                 json.RawMessage
	Reference             struct{ Name, Subject, Schema string }
	Count                 int
}

type order struct {
	Number   int `avro:"number" json:"number"`
	Customer struct {
		Name string `avro:"name" json:"name"`
	} `avro:"customer" json:"customer"`
	Items  map[string]int `avro:"items" json:"items"`
	Coupon *string        `avro:"coupon" json:"coupon"`
}

// An error ends the command.
func check(err error) {
	if err != nil {
		panic(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

// The schemas of a schema's references, and then that schema.
func withReferences(ctx context.Context, registry *sr.Client, schema sr.Schema) (texts []string) {
	for _, reference := range schema.References {
		texts = append(texts, must(registry.SchemaByVersion(ctx, reference.Subject, reference.Version)).Schema.Schema)
	}
	return append(texts, schema.Schema)
}

func avroSchema(texts []string) (schema avro.Schema) {
	cache := &avro.SchemaCache{}
	for _, text := range texts {
		schema = must(avro.ParseWithCache(text, "", cache))
	}
	return schema
}

// The messages of a schema that was read with format=serialized.
func messages(ctx context.Context, registry *sr.Client, schema sr.Schema) protoreflect.MessageDescriptors {
	files := []*descriptorpb.FileDescriptorProto{protodesc.ToFileDescriptorProto(timestamppb.File_google_protobuf_timestamp_proto)}
	for position, text := range withReferences(ctx, registry, schema) {
		file := &descriptorpb.FileDescriptorProto{}
		check(proto.Unmarshal(must(base64.StdEncoding.DecodeString(text)), file))
		file.Name = proto.String("main")
		if position < len(schema.References) {
			file.Name = &schema.References[position].Name
		}
		files = append(files, file)
	}
	return must(must(protodesc.NewFiles(&descriptorpb.FileDescriptorSet{File: files})).FindFileByPath("main")).Messages()
}

func serialize(ctx context.Context, registry *sr.Client, topic topic) *kgo.Record {
	reference := must(registry.CreateSchema(ctx, topic.Reference.Subject, sr.Schema{Schema: topic.Reference.Schema, Type: topic.Format}))
	references := []sr.SchemaReference{{Name: topic.Reference.Name, Subject: reference.Subject, Version: reference.Version}}
	schema := must(registry.CreateSchema(ctx, topic.Name+"-value", sr.Schema{Schema: topic.Schema, Type: topic.Format, References: references}))
	var path []int
	payload := []byte(topic.Value)
	switch topic.Format {
	case sr.TypeAvro:
		var value order
		check(json.Unmarshal(topic.Value, &value))
		payload = must(avro.Marshal(avroSchema(withReferences(ctx, registry, schema.Schema)), value))
	case sr.TypeProtobuf:
		ctx := sr.WithParams(ctx, sr.Format("serialized"))
		kind := messages(ctx, registry, must(registry.SchemaByID(ctx, schema.ID))).ByName(protoreflect.Name(topic.Message))
		message := dynamicpb.NewMessage(kind)
		check(protojson.Unmarshal(topic.Value, message))
		path, payload = []int{kind.Index()}, must(proto.MarshalOptions{Deterministic: true}.Marshal(message))
	}
	var header sr.ConfluentHeader
	if topic.InHeader {
		id := must(header.AppendEncodeGUID(nil, schema.GUID, path))
		return &kgo.Record{Topic: topic.Name, Value: payload, Headers: []kgo.RecordHeader{{Key: idHeader, Value: id}}}
	}
	return &kgo.Record{Topic: topic.Name, Value: append(must(header.AppendEncode(nil, schema.ID, path)), payload...)}
}

func deserialize(ctx context.Context, registry *sr.Client, record *kgo.Record) (value order) {
	bytes := record.Value
	for _, header := range record.Headers {
		if header.Key == idHeader {
			bytes = slices.Concat(header.Value, bytes)
		}
	}
	var header sr.ConfluentHeader
	id, guid, payload, err := header.DecodeIDOrGUID(bytes)
	check(err)
	// Other formats than Protobuf stay text.
	ctx = sr.WithParams(ctx, sr.Format("serialized"))
	var schema sr.Schema
	if guid != "" {
		schema = must(registry.SchemaByGUID(ctx, guid)).Schema
	} else {
		schema = must(registry.SchemaByID(ctx, id))
	}
	switch schema.Type {
	case sr.TypeAvro:
		check(avro.Unmarshal(avroSchema(withReferences(ctx, registry, schema)), payload, &value))
		return value
	case sr.TypeProtobuf:
		path, rest, err := header.DecodeIndex(payload, 1)
		check(err)
		message := dynamicpb.NewMessage(messages(ctx, registry, schema).Get(path[0]))
		check(proto.Unmarshal(rest, message))
		payload = must(protojson.Marshal(message))
	}
	check(json.Unmarshal(payload, &value))
	return value
}

func run(line []byte) (event map[string]any) {
	defer func() {
		if failure := recover(); failure != nil {
			event = map[string]any{"event": "failed", "error": fmt.Sprint(failure), "status": 0}
			var response *sr.ResponseError
			if err, ok := failure.(error); ok && errors.As(err, &response) {
				event["status"] = response.StatusCode
			}
		}
	}()
	var command struct {
		Do     string
		Urls   []string
		Topics []topic
	}
	check(json.Unmarshal(line, &command))
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	http := []sr.ClientOpt{sr.URLs(command.Urls...)}
	options := []kgo.Opt{kgo.SeedBrokers(strings.Split(settings.Bootstrap, ",")...), kgo.MetadataMinAge(200 * time.Millisecond)}
	if settings.User != "" {
		// SSL_CERT_FILE names the authority.
		http = append(http, sr.BasicAuth(settings.User, settings.Password))
		options = append(options, kgo.DialTLSConfig(&tls.Config{}), kgo.SASL(plain.Auth{User: settings.User, Pass: settings.Password}.AsMechanism()))
	}
	registry, kafka := must(sr.NewClient(http...)), must(kgo.NewClient(options...))
	defer kafka.Close()
	values := map[string][]order{}
	if command.Do == "write" {
		var records []*kgo.Record
		for _, topic := range command.Topics {
			records = append(records, serialize(ctx, registry, topic))
		}
		check(kafka.ProduceSync(ctx, records...).FirstErr())
		return map[string]any{"event": "done", "values": values}
	}
	for _, topic := range command.Topics {
		kafka.AddConsumeTopics(topic.Name)
	}
	for slices.ContainsFunc(command.Topics, func(topic topic) bool { return len(values[topic.Name]) < topic.Count }) {
		for _, record := range kafka.PollFetches(ctx).Records() {
			value := deserialize(ctx, registry, record)
			if !slices.ContainsFunc(values[record.Topic], func(known order) bool { return reflect.DeepEqual(known, value) }) {
				values[record.Topic] = append(values[record.Topic], value)
			}
		}
		check(ctx.Err())
	}
	return map[string]any{"event": "done", "values": values}
}

func main() {
	check(json.Unmarshal([]byte(os.Args[1]), &settings))
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		check(json.NewEncoder(os.Stdout).Encode(run(lines.Bytes())))
	}
}
