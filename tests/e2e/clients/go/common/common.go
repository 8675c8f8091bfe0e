// Package common implements the interface that all client programs share: the command line, the test records, and the
// output with one JSON object per line. The commands are described in ../../python/common.py.
package common

import (
	"bufio"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"sort"
	"strconv"
	"strings"
	"sync"
	"time"
)

// Timeout is the time limit of a command. It is much longer than any command takes, so that only a hang exceeds it.
const Timeout = 120 * time.Second

// Options are the arguments after the command, in the form --name value.
type Options map[string]string

// Arguments returns the command and its options.
func Arguments() (string, Options) { return os.Args[1], Options{}.with(os.Args[2:]) }

func (o Options) with(words []string) Options {
	all := maps.Clone(o)
	for i := 0; i+1 < len(words); i += 2 {
		all[strings.TrimPrefix(words[i], "--")] = words[i+1]
	}
	return all
}

// EachRead returns the command "read", which calls readLog with the options of each line.
func EachRead(readLog func(Options)) func(Options) {
	return func(o Options) {
		for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
			readLog(o.with(strings.Fields(lines.Text())))
			Emit(F{"event": "end"})
		}
	}
}

// IsLast returns whether a read ends with this record.
func (o Options) IsLast(offset int64) bool { return offset >= int64(o.Int("last")) }

func (o Options) Int(name string) int {
	n, err := strconv.Atoi(o[name])
	Must(err)
	return n
}

func (o Options) Topics() []string { return strings.Split(o["topics"], ",") }

// TLS returns the settings for an encrypted connection, or nil.
func (o Options) TLS() *tls.Config {
	if o["ca"] == "" {
		return nil
	}
	authority, err := os.ReadFile(o["ca"])
	Must(err)
	config := &tls.Config{RootCAs: x509.NewCertPool()}
	config.RootCAs.AppendCertsFromPEM(authority)
	if o["cert"] != "" {
		own, err := tls.LoadX509KeyPair(o["cert"], o["key"])
		Must(err)
		config.Certificates = []tls.Certificate{own}
	}
	return config
}

// Token returns the token for OAUTHBEARER, or nothing.
func (o Options) Token() string {
	if o["token"] == "" {
		return ""
	}
	token, err := os.ReadFile(o["token"])
	Must(err)
	return string(token)
}

// Principal returns the name and the realm of the user for GSSAPI.
func (o Options) Principal() (name, realm string) {
	name, realm, _ = strings.Cut(o["user"], "@")
	return name, realm
}

func Must(err error) {
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

// Record returns the i-th record. Some records have no key, some no value.
func (o Options) Record(i int) (key, value []byte, headers [][2]string, at time.Time) {
	if i%50 != 48 {
		key = fmt.Appendf(nil, "%s-key-%d", o["prefix"], i)
	}
	if i%50 != 49 {
		value = fmt.Appendf(nil, "%s-value-%d-%s", o["prefix"], i, strings.Repeat("chronik ", 16))
	}
	headers = [][2]string{{"origin", o["prefix"]}, {"number", strconv.Itoa(i)}}
	return key, value, headers, time.UnixMilli(int64(o.Int("first-timestamp") + i))
}

// F is one JSON object of the output.
type F map[string]any

var output sync.Mutex

func Emit(fields F) {
	text, err := json.Marshal(fields)
	Must(err)
	output.Lock()
	defer output.Unlock()
	os.Stdout.Write(append(text, '\n'))
}

// Read is a record that was read.
type Read struct {
	Topic      string
	Partition  int32
	Offset     int64
	At         time.Time
	Key, Value []byte
	Headers    [][2]string
}

func text(b []byte) any {
	if b == nil {
		return nil
	}
	return string(b)
}

func (r Read) Emit() {
	headers := r.Headers
	if headers == nil {
		headers = [][2]string{}
	}
	Emit(F{"event": "record", "topic": r.Topic, "partition": r.Partition, "offset": r.Offset, "timestamp": r.At.UnixMilli(),
		"key": text(r.Key), "value": text(r.Value), "headers": headers})
}

// Sink is the output of a group member's records: standard output or a file.
type Sink struct{ file *bufio.Writer }

func (o Options) Sink() *Sink {
	if o["out"] == "" {
		return &Sink{}
	}
	file, err := os.OpenFile(o["out"], os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o644)
	Must(err)
	return &Sink{bufio.NewWriterSize(file, 1<<20)}
}

func (s *Sink) Record(r Read) {
	if s.file == nil {
		r.Emit()
		return
	}
	fmt.Fprintf(s.file, "%d\t%d\t%s\n", r.Partition, r.Offset, r.Value)
}

func (s *Sink) Flush() {
	if s.file != nil {
		Must(s.file.Flush())
	}
}

// EmitPartitions prints an assignment or a revocation.
func EmitPartitions(event string, held map[string][]int32) {
	partitions := [][2]any{}
	topics := []string{}
	for topic := range held {
		topics = append(topics, topic)
	}
	sort.Strings(topics)
	for _, topic := range topics {
		sort.Slice(held[topic], func(a, b int) bool { return held[topic][a] < held[topic][b] })
		for _, p := range held[topic] {
			partitions = append(partitions, [2]any{topic, p})
		}
	}
	Emit(F{"event": event, "partitions": partitions})
}

// Leave returns a channel that is closed at the line "leave" or at the end of standard input.
func Leave() <-chan struct{} {
	leave := make(chan struct{})
	go func() {
		defer close(leave)
		for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
			if strings.TrimSpace(lines.Text()) == "leave" {
				return
			}
		}
	}()
	return leave
}

// Hold reports that the records are written, and waits for the end of standard input. Without --hold it does nothing.
func (o Options) Hold() {
	if o["hold"] != "" {
		Emit(F{"event": "written"})
		<-Leave()
	}
}

// Eventually waits until the condition is true, and returns whether it became true in time. Administrative calls take
// effect later.
func Eventually(condition func() bool) bool {
	for end := time.Now().Add(Timeout); time.Now().Before(end); time.Sleep(50 * time.Millisecond) {
		if condition() {
			return true
		}
	}
	return false
}
