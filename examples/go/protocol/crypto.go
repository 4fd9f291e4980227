// Package protocol speaks Sluicegate's protocol on Kafka, as docs/reference/protocol.md describes it.
package protocol

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/ed25519"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"
)

const (
	algorithm = "AES-256-GCM"
	// SaltSize is the number of bytes that precede the content in an envelope.
	SaltSize = 16
	// NonceSize is the number of random bytes that Seal needs.
	NonceSize = 12
)

// Frame is the page's F: it joins the parts, each after its length.
func Frame(parts ...string) []byte {
	var out []byte
	for _, part := range parts {
		out = append(binary.BigEndian.AppendUint32(out, uint32(len(part))), part...)
	}
	return out
}

func mac(key, message []byte) []byte {
	h := hmac.New(sha256.New, key)
	h.Write(message)
	return h.Sum(nil)
}

// Signer signs as an agent or a person.
type Signer struct {
	ID      string // such as agent/bot or person/ken
	secret  []byte
	ed25519 bool
}

// LoadSigner reads a key file. Only an agent's own key without a prefix is for HMAC.
func LoadSigner(id, path string) (Signer, error) {
	file, err := os.ReadFile(path)
	if err != nil {
		return Signer{}, fmt.Errorf("check -key-file: %w", err)
	}
	text, marked := strings.CutPrefix(strings.TrimSpace(string(file)), "ed25519:")
	secret, err := base64.StdEncoding.DecodeString(text)
	if err != nil || len(secret) != 32 {
		return Signer{}, fmt.Errorf("check -key-file: %s must hold 32 bytes in base64", path)
	}
	own := strings.HasPrefix(id, "agent/") && !strings.Contains(id, "#")
	return Signer{id, secret, marked || !own}, nil
}

// Name is the agent's id or the person's name.
func (s Signer) Name() string {
	_, name, _ := strings.Cut(s.ID, "/")
	name, _, _ = strings.Cut(name, "#")
	return name
}

// Salt is secret, and the same each time, so that a job can be sent again.
func (s Signer) Salt(jobID string) []byte {
	return mac(s.secret, Frame("salt", jobID))[:SaltSize]
}

func (s Signer) sign(parts ...string) []byte {
	if s.ed25519 {
		return ed25519.Sign(ed25519.NewKeyFromSeed(s.secret), Frame(parts...))
	}
	return mac(s.secret, Frame(parts...))
}

func (s Signer) signRecord(topic, id, issuedAt, key string, value []byte) []byte {
	return s.sign("sluicegate.record.v1", topic, s.ID, id, issuedAt, key, string(value))
}

func (s Signer) signQuestion(question []byte) []byte {
	return s.sign("sluicegate.key_question.v1", s.ID, string(question))
}

// JobHash binds a job id to what the job does.
func JobHash(payload, topic, agent string, tags []string, salt []byte) string {
	framed := Frame("sluicegate.job.v1", payload, topic, agent, string(Frame(tags...)), string(salt))
	return fmt.Sprintf("%x", sha256.Sum256(framed))
}

// KeyID names the key of a job.
func KeyID(tenant, agent, jobID string, now time.Time) string {
	agent = strings.NewReplacer("%", "%25", "/", "%2F").Replace(agent)
	sum := sha256.Sum256([]byte(jobID))
	return fmt.Sprintf("%s/%s/%s/%x", tenant, agent, now.UTC().Format("2006-01"), sum[:5])
}

// LookupKeyID names the key for the texts of a job's lookup, given the id of the job's own key.
func LookupKeyID(jobKeyID string) string {
	parts := strings.Split(jobKeyID, "/")
	own := []string{"quarantine", parts[3], strings.Repeat("f", 32)}
	return strings.Join(slices.Concat(parts[:3], own, parts[4:]), "/")
}

// Sealed is the envelope of payloads and outputs.
type Sealed struct {
	Algorithm string `avro:"algorithm"`
	KeyID     string `avro:"key_id"`
	Nonce     []byte `avro:"nonce"`
	Content   []byte `avro:"content"`
}

func newGCM(jobKey []byte) cipher.AEAD {
	// Neither call can fail: the AES key always has 32 bytes.
	block, _ := aes.NewCipher(mac(jobKey, Frame("sluicegate.seal.key.v1")))
	gcm, _ := cipher.NewGCM(block)
	return gcm
}

// Seal encrypts the salt and the content. The nonce must be fresh.
func Seal(jobKey []byte, keyID string, nonce, salt []byte, content string) Sealed {
	data := Frame("sluicegate.seal.v1", algorithm, keyID)
	return Sealed{algorithm, keyID, nonce, newGCM(jobKey).Seal(nil, nonce, []byte(string(salt)+content), data)}
}

// open returns the salt, followed by the content.
func (s Sealed) open(jobKey []byte) ([]byte, error) {
	if s.Algorithm == algorithm && len(s.Nonce) == NonceSize {
		text, err := newGCM(jobKey).Open(nil, s.Nonce, s.Content, Frame("sluicegate.seal.v1", algorithm, s.KeyID))
		if err == nil && len(text) >= SaltSize {
			return text, nil
		}
	}
	return nil, fmt.Errorf("the envelope (%s) does not open with the key %q: tell the operator", s.Algorithm, s.KeyID)
}
