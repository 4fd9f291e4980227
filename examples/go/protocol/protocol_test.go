package protocol

import (
	"encoding/hex"
	"encoding/json"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

func TestVectors(t *testing.T) {
	must := func(b []byte, err error) []byte {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		return b
	}
	_, page, _ := strings.Cut(string(must(os.ReadFile("../../../docs/reference/protocol.md"))), "## Test vectors")
	_, page, _ = strings.Cut(page, "```json")
	var vectors struct {
		Given struct {
			Secret, Salt, Payload, Topic string
			JobID                        string   `json:"job_id"`
			RiskTags                     []string `json:"risk_tags"`
			IssuedAtMS                   int64    `json:"issued_at_ms"`
		}
		Expected map[string]any
	}
	must(nil, json.NewDecoder(strings.NewReader(page)).Decode(&vectors))

	given, now := vectors.Given, fmt.Sprint(vectors.Given.IssuedAtMS)
	secret, salt := must(hex.DecodeString(given.Secret)), must(hex.DecodeString(given.Salt))
	nonce := must(hex.DecodeString(fmt.Sprint(vectors.Expected["nonce"])))
	bot, ken := Signer{"agent/bot", secret, false}, Signer{"person/ken", secret, true}
	keyID := KeyID("acme", "bot", given.JobID, time.UnixMilli(given.IssuedAtMS))
	sealed := Seal(secret, keyID, nonce, salt, given.Payload)
	got := map[string]any{
		"framed":             hex.EncodeToString(Frame("ab", "", "c")),
		"job_hash":           JobHash(given.Payload, given.Topic, "bot", given.RiskTags, salt),
		"key_id":             keyID,
		"nonce":              hex.EncodeToString(sealed.Nonce),
		"sealed":             hex.EncodeToString(sealed.Content),
		"agent_signature":    hex.EncodeToString(bot.signRecord("acme.job.intents", "r1", now, "bot", []byte("value"))),
		"person_signature":   hex.EncodeToString(ken.signRecord("acme.approval.verdicts", "r1", now, "desk", []byte("value"))),
		"question_signature": hex.EncodeToString(bot.signQuestion([]byte("{}"))),
		"partition":          float64(partitioner.ForTopic("any").Partition(&kgo.Record{Key: []byte("bot")}, 12)),
	}
	if len(got) != len(vectors.Expected) {
		t.Errorf("the page has %d vectors, this test %d", len(vectors.Expected), len(got))
	}
	for name, want := range vectors.Expected {
		if got[name] != want {
			t.Errorf("%s: got %v, want %v", name, got[name], want)
		}
	}
	if content := string(must(sealed.open(secret))[SaltSize:]); content != given.Payload {
		t.Errorf("opened %q, want %q", content, given.Payload)
	}
}
