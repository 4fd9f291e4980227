package protocol

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/binary"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"maps"
	"net/http"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/hamba/avro/v2"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/scram"
)

// Patience limits each wait for a service.
const Patience = 30 * time.Second

// Client talks to Kafka, the schema registry and the key service. Use it from one goroutine.
type Client struct {
	Tenant                           string
	Signer                           Signer
	bootstrap, login, registry, keys string
	schemas                          map[uint32]avro.NamedSchema
}

// FromCommandLine adds the common flags to flags and parses the command line.
func FromCommandLine(flags *flag.FlagSet) (*Client, error) {
	c := &Client{schemas: map[uint32]avro.NamedSchema{}}
	flags.StringVar(&c.bootstrap, "bootstrap", "", "Kafka's host and port")
	flags.StringVar(&c.Tenant, "tenant", "default", "the tenant")
	flags.StringVar(&c.login, "login", "", "the Kafka login, without the tenant's prefix")
	flags.StringVar(&c.registry, "registry", "", "the schema registry's URL")
	flags.StringVar(&c.keys, "keys", "", "the key service's URL")
	signer := flags.String("signer", "", "agent/AGENT, person/NAME or pool/POOL")
	keyFile := flags.String("key-file", "", "the file with the signer's key")
	err := flags.Parse(os.Args[1:])
	if err != nil {
		return nil, err
	}
	if slices.Contains([]string{c.bootstrap, c.login, c.registry, c.keys, *signer, *keyFile, os.Getenv("KAFKA_PASSWORD")}, "") {
		return nil, errors.New("set KAFKA_PASSWORD, -bootstrap, -login, -registry, -keys, -signer and -key-file")
	}
	c.Signer, err = LoadSigner(*signer, *keyFile)
	return c, err
}

// Fields are the fields of an event or of a JSON object.
type Fields = map[string]any

// Print writes one line of JSON, unbuffered.
func Print(line Fields) error { return json.NewEncoder(os.Stdout).Encode(line) }

// Event is a decoded record.
type Event struct {
	Kind    string // such as Decision
	Fields  Fields
	Headers map[string]string // only of an event that was read
}

// Get returns a field's value, or nil. It removes the map that the Avro library puts around a union's value.
func (e Event) Get(name string) any {
	if union, ok := e.Fields[name].(Fields); ok && len(union) == 1 {
		for _, value := range union {
			return value
		}
	}
	return e.Fields[name]
}

// Pick returns the named fields.
func (e Event) Pick(names ...string) Fields {
	picked := Fields{}
	for _, name := range names {
		picked[name] = e.Get(name)
	}
	return picked
}

// call sends a request, tries again while the service is busy, and decodes the JSON answer.
// The body is made anew for each try, since a nonce counts only once.
func call(method, url string, body func() []byte, answer any) error {
	for try := 1; ; try++ {
		request, err := http.NewRequest(method, url, bytes.NewReader(body()))
		if err != nil {
			return err
		}
		request.Header.Set("Content-Type", "application/json")
		response, err := (&http.Client{Timeout: Patience}).Do(request)
		if err != nil {
			return err
		}
		text, err := io.ReadAll(response.Body)
		response.Body.Close()
		switch status := response.StatusCode; {
		case err != nil:
			return err
		case status == http.StatusOK:
			return json.Unmarshal(text, answer)
		case try == 5 || status != http.StatusTooManyRequests && status != http.StatusServiceUnavailable:
			return fmt.Errorf("%s: %s: %s", url, response.Status, text)
		}
		time.Sleep(time.Second)
	}
}

// Key gets a job's key. extra has the fields of the question that depend on the role.
func (c *Client) Key(keyID string, extra Fields) ([]byte, error) {
	body := func() []byte {
		fields := Fields{"tenant": c.Tenant, "key_id": keyID, "issued_at_ms": time.Now().UnixMilli(), "nonce": rand.Text()}
		maps.Copy(fields, extra)
		question, _ := json.Marshal(fields) // Plain values cannot fail. Bytes become base64.
		signed, _ := json.Marshal(Fields{"question": question, "by": c.Signer.ID, "signature": c.Signer.signQuestion(question)})
		return signed
	}
	var answer struct{ Key []byte }
	if err := call(http.MethodPost, strings.TrimSuffix(c.keys, "/")+"/key", body, &answer); err != nil {
		return nil, fmt.Errorf("no key; check -keys (it changes at each start), -tenant, -signer and -key-file: %w", err)
	}
	return answer.Key, nil
}

// Open returns the JSON in a sealed field of the event, or nil if the field is null. extra is as for Key.
func (c *Client) Open(e Event, field string, extra Fields) (json.RawMessage, error) {
	_, content, err := c.OpenWithSalt(e, field, extra)
	return content, err
}

// OpenWithSalt is like Open, and also returns the salt.
func (c *Client) OpenWithSalt(e Event, field string, extra Fields) (salt []byte, content json.RawMessage, err error) {
	envelope, ok := e.Get(field).(Fields)
	if !ok {
		return nil, nil, nil
	}
	s := Sealed{envelope["algorithm"].(string), envelope["key_id"].(string), envelope["nonce"].([]byte), envelope["content"].([]byte)}
	text := s.Content
	if s.Algorithm != "none" || len(text) < SaltSize {
		key, err := c.Key(s.KeyID, extra)
		if err != nil {
			return nil, nil, err
		}
		if text, err = s.open(key); err != nil {
			return nil, nil, err
		}
	}
	return text[:SaltSize], text[SaltSize:], nil
}

func (c *Client) schema(path string) (uint32, avro.NamedSchema, error) {
	var answer struct {
		ID     uint32
		Schema string
	}
	if err := call(http.MethodGet, strings.TrimSuffix(c.registry, "/")+path, func() []byte { return nil }, &answer); err != nil {
		return 0, nil, fmt.Errorf("no schema; check -registry: %w", err)
	}
	schema, err := avro.ParseWithCache(answer.Schema, "", &avro.SchemaCache{})
	named, ok := schema.(avro.NamedSchema)
	if !ok {
		return 0, nil, errors.Join(fmt.Errorf("%s is not the schema of an event; check -registry", path), err)
	}
	return answer.ID, named, nil
}

func (c *Client) decode(value []byte) (e Event, err error) {
	if len(value) < 5 || value[0] != 0 {
		return e, nil // Not an event: it has no kind, so callers skip it.
	}
	id := binary.BigEndian.Uint32(value[1:])
	schema, ok := c.schemas[id]
	if !ok {
		if _, schema, err = c.schema(fmt.Sprint("/schemas/ids/", id)); err != nil {
			return e, err
		}
		c.schemas[id] = schema
	}
	e.Kind = schema.Name()
	err = avro.Unmarshal(schema, value[5:], &e.Fields)
	return e, err
}

func (c *Client) prefixed(name string) string {
	if c.Tenant == "default" {
		return name
	}
	return c.Tenant + "." + name
}

// partitioner is murmur2 over the key, as in Java.
var partitioner = kgo.StickyKeyPartitioner(nil)

func (c *Client) kafka(options ...kgo.Opt) (*kgo.Client, error) {
	login := scram.Auth{User: c.prefixed(c.login), Pass: os.Getenv("KAFKA_PASSWORD")}
	kafka, err := kgo.NewClient(append(options, kgo.SeedBrokers(c.bootstrap), kgo.SASL(login.AsSha256Mechanism()))...)
	if err != nil {
		return nil, fmt.Errorf("check -bootstrap: %w", err)
	}
	ctx, cancel := context.WithTimeout(context.Background(), Patience)
	defer cancel()
	if err := kafka.Ping(ctx); err != nil {
		kafka.Close()
		return nil, fmt.Errorf("cannot log in to Kafka; check -bootstrap, -tenant, -login and KAFKA_PASSWORD: %w", err)
	}
	return kafka, nil
}

// Send signs and writes an event. It returns a test for whether another event has this one as its cause.
func (c *Client) Send(topic, key, id string, e Event) (causedByIt func(Event) bool, err error) {
	schemaID, schema, err := c.schema("/subjects/sluicegate." + e.Kind + "/versions/latest")
	if err != nil {
		return nil, err
	}
	encoded, err := avro.Marshal(schema, e.Fields) // Fields that are left out get their defaults.
	if err != nil {
		return nil, fmt.Errorf("the %s does not fit the registry's schema; update this program: %w", e.Kind, err)
	}
	value := append(binary.BigEndian.AppendUint32([]byte{0}, schemaID), encoded...)
	now := strconv.FormatInt(time.Now().UnixMilli(), 10)
	record := &kgo.Record{Topic: c.prefixed(topic), Key: []byte(key), Value: value, Headers: []kgo.RecordHeader{
		{Key: "ce_id", Value: []byte(id)},
		{Key: "sg_key_id", Value: []byte(c.Signer.ID)},
		{Key: "sg_issued_at_ms", Value: []byte(now)},
		{Key: "sg_signature", Value: c.Signer.signRecord(c.prefixed(topic), id, now, key, value)},
	}}
	kafka, err := c.kafka(kgo.RecordPartitioner(partitioner), kgo.AllowIdempotentProduceCancellation())
	if err != nil {
		return nil, err
	}
	defer kafka.Close()
	ctx, cancel := context.WithTimeout(context.Background(), Patience)
	defer cancel()
	if err := kafka.ProduceSync(ctx, record).FirstErr(); err != nil {
		return nil, fmt.Errorf("cannot write to %s; check -tenant and -login: %w", record.Topic, err)
	}
	return func(answer Event) bool {
		cause, _ := answer.Get("cause").(Fields)
		return cause["topic"] == topic && cause["partition"] == int64(record.Partition) && cause["offset"] == record.Offset
	}, nil
}

// Find reads a topic from its start, and returns the first event of one of the kinds that matches.
// If none comes within the limit, the error is context.DeadlineExceeded.
func (c *Client) Find(topic string, limit time.Duration, matches func(Event) bool, kinds ...string) (Event, error) {
	kafka, err := c.kafka(kgo.ConsumeTopics(c.prefixed(topic)), kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	if err != nil {
		return Event{}, err
	}
	defer kafka.Close()
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	for {
		fetches := kafka.PollFetches(ctx)
		for record := range fetches.RecordsAll() {
			e, err := c.decode(record.Value)
			if err != nil || slices.Contains(kinds, e.Kind) && matches(e) {
				e.Headers = map[string]string{}
				for _, header := range record.Headers {
					e.Headers[header.Key] = string(header.Value)
				}
				return e, err
			}
		}
		if err := fetches.Err(); err != nil {
			return Event{}, fmt.Errorf("no %s in %s: %w", strings.Join(kinds, " or "), c.prefixed(topic), err)
		}
	}
}
