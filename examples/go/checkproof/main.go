// Checkproof checks Sluicegate's tree with Go libraries and none of our code. See docs/guides/proofs.md.
//
//	checkproof KEY_FILE PROOF_FILE                  a proof's signature and payloads, and that each record is in its tree
//	checkproof KEY_FILE OLD_CHECKPOINT REQUEST_FILE that what a witness was sent continues an earlier checkpoint
package main

import (
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"unicode/utf16"

	"github.com/hamba/avro/v2"
	"golang.org/x/mod/sumdb/note"
	"golang.org/x/mod/sumdb/tlog"
)

type record struct {
	Topic       string
	Partition   int64
	Offset      int64
	TimestampMs int64 `json:"timestamp_ms"`
	Key, Value  []byte
	Headers     [][2]string
	Leaf        int64
	Path        tlog.RecordProof
}

func main() {
	if len(os.Args) < 3 || len(os.Args) > 4 {
		must(0, errors.New("usage: checkproof KEY_FILE PROOF_FILE, or checkproof KEY_FILE OLD_CHECKPOINT REQUEST_FILE"))
	}
	key := must(note.NewVerifier(strings.TrimSpace(read(os.Args[1]))))
	if len(os.Args) == 3 {
		checkRecords(key, read(os.Args[2]))
	} else {
		checkConsistency(key, read(os.Args[2]), read(os.Args[3]))
	}
}

func checkRecords(key note.Verifier, content string) {
	// The structs below are filled from the signed form alone, because encoding/json accepts a repeated name and a name
	// in another case. A person who reads the file could then see another value than the one that was checked.
	fields := readObject(content)
	var signature string
	var payloads map[string]map[string]string
	must(0, json.Unmarshal(canonical(fields["signature"]), &signature))
	must(0, json.Unmarshal(canonical(fields["payloads"]), &payloads))
	delete(fields, "signature")
	delete(fields, "payloads")
	signed := canonical(fields)
	digest := sha256.Sum256(signed)
	statement := must(note.Open([]byte(signature), note.VerifierList(key)))
	if statement.Text != "sluicegate.proof.v2\n"+base64.StdEncoding.EncodeToString(digest[:])+"\n" ||
		strings.Count(signature, "\n") != 4 {
		must(0, errors.New("the file was changed after it was signed"))
	}
	var proof struct {
		Checkpoint string
		Schemas    map[uint32]json.RawMessage
		Records    []record
	}
	must(0, json.Unmarshal(signed, &proof))
	tree := openCheckpoint(key, proof.Checkpoint)
	for _, r := range proof.Records {
		must(0, tlog.CheckRecord(r.Path, tree.N, tree.Hash, r.Leaf, tlog.RecordHash(leafData(r))))
	}
	checkPayloads(payloads, proof.Records, proof.Schemas)
	fmt.Printf("%d records are in the tree of %d\n", len(proof.Records), tree.N)
}

// checkPayloads compares each payload with the job hashes in the records, since the signature does not cover payloads.
func checkPayloads(payloads map[string]map[string]string, records []record, schemas map[uint32]json.RawMessage) {
	type job struct {
		Hash  string   `avro:"job_hash"`
		Topic string   `avro:"topic"`
		Agent string   `avro:"agent_id"`
		Tags  []string `avro:"risk_tags"`
	}
	var jobs []job
	for _, r := range records {
		text := schemas[binary.BigEndian.Uint32(r.Value[1:5])]
		schema := must(avro.ParseBytesWithCache(text, "", &avro.SchemaCache{})).(avro.NamedSchema)
		if schema.Name() == "Intent" || schema.Name() == "Decision" {
			jobs = append(jobs, job{})
			must(0, avro.Unmarshal(schema, r.Value[5:], &jobs[len(jobs)-1]))
		}
	}
	for hash, payload := range payloads {
		_, hasText := payload["text"]
		salt, isRecorded, fits := must(base64.StdEncoding.Strict().DecodeString(payload["salt"])), false, false
		for _, j := range jobs {
			var tags [][]byte
			for _, tag := range j.Tags {
				tags = append(tags, []byte(tag))
			}
			framed := frame([]byte("sluicegate.job.v1"), []byte(payload["text"]), []byte(j.Topic), []byte(j.Agent),
				frame(tags...), salt)
			isRecorded = isRecorded || j.Hash == hash
			fits = fits || fmt.Sprintf("%x", sha256.Sum256(framed)) == hash
		}
		if !isRecorded || !fits || !hasText || len(payload) != 2 {
			must(0, errors.New("a payload in the file is not that of this job"))
		}
	}
}

func checkConsistency(key note.Verifier, earlier, request string) {
	head, checkpoint, _ := strings.Cut(request, "\n\n")
	old, tree := openCheckpoint(key, earlier), openCheckpoint(key, checkpoint)
	var proof tlog.TreeProof
	for _, line := range strings.Split(head, "\n")[1:] {
		proof = append(proof, must(tlog.ParseHash(line)))
	}
	must(0, tlog.CheckTree(proof, tree.N, tree.Hash, old.N, old.Hash))
	fmt.Printf("the tree of %d continues that of %d\n", tree.N, old.N)
}

func openCheckpoint(key note.Verifier, signed string) tlog.Tree {
	lines := strings.Split(must(note.Open([]byte(signed), note.VerifierList(key))).Text, "\n")
	if len(lines) != 4 || lines[0] != key.Name() {
		must(0, errors.New("this is no checkpoint of the key's log"))
	}
	return tlog.Tree{N: must(strconv.ParseInt(lines[1], 10, 64)), Hash: must(tlog.ParseHash(lines[2]))}
}

func leafData(r record) []byte {
	var headers [][]byte
	for _, header := range r.Headers {
		headers = append(headers, []byte(header[0]), must(base64.StdEncoding.DecodeString(header[1])))
	}
	number := func(n int64) []byte { return strconv.AppendInt(nil, n, 10) }
	value := sha256.Sum256(r.Value)
	return frame([]byte("sluicegate.leaf.v1"), []byte(r.Topic), number(r.Partition), number(r.Offset),
		number(r.TimestampMs), r.Key, value[:], frame(headers...))
}

// frame joins parts, each after its length in four bytes.
func frame(parts ...[]byte) (joined []byte) {
	for _, part := range parts {
		joined = append(binary.BigEndian.AppendUint32(joined, uint32(len(part))), part...)
	}
	return joined
}

// read returns a file's text without the byte order mark that Windows programs add, in UTF-8 or UTF-16.
func read(path string) string {
	content := must(os.ReadFile(path))
	for _, order := range []binary.ByteOrder{binary.LittleEndian, binary.BigEndian} {
		if len(content) >= 2 && order.Uint16(content) == 0xFEFF {
			units := make([]uint16, len(content)/2)
			must(binary.Decode(content, order, units))
			return string(utf16.Decode(units[1:]))
		}
	}
	return strings.TrimPrefix(string(content), "\uFEFF")
}

func must[T any](value T, err error) T {
	if err != nil {
		fmt.Fprintln(os.Stderr, "not proven:", err)
		os.Exit(1)
	}
	return value
}
