// Checkproof checks Sluicegate's tree with Go's own libraries and none of our code. See docs/proofs.md.
//
//	checkproof KEY_FILE PROOF_FILE                  the checkpoint of a proof, and that each record is in its tree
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
	var proof struct {
		Checkpoint string
		Records    []record
	}
	must(0, json.Unmarshal([]byte(content), &proof))
	tree := openCheckpoint(key, proof.Checkpoint)
	for _, r := range proof.Records {
		must(0, tlog.CheckRecord(r.Path, tree.N, tree.Hash, r.Leaf, tlog.RecordHash(leafData(r))))
	}
	fmt.Printf("%d records are in the tree of %d\n", len(proof.Records), tree.N)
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

func read(path string) string { return string(must(os.ReadFile(path))) }

func must[T any](value T, err error) T {
	if err != nil {
		fmt.Fprintln(os.Stderr, "not proven:", err)
		os.Exit(1)
	}
	return value
}
