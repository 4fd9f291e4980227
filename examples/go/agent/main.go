// Agent submits one job to Sluicegate and waits for its end.
package main

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"time"

	"example.com/sluicegate-go/protocol"
)

func main() {
	succeeded, err := run()
	if err != nil {
		fmt.Fprintln(os.Stderr, "agent:", err)
		os.Exit(3)
	}
	if !succeeded {
		os.Exit(2)
	}
}

func run() (succeeded bool, err error) {
	flags := flag.NewFlagSet("agent", flag.ContinueOnError)
	c, err := protocol.FromCommandLine(flags)
	if err != nil {
		return false, err
	}
	if flags.NArg() != 3 || !json.Valid([]byte(flags.Arg(2))) {
		return false, errors.New("after the flags, give JOB_ID TOPIC PAYLOAD_JSON, the last as valid JSON")
	}
	answer, err := submit(c, flags.Arg(0), flags.Arg(1), flags.Arg(2))
	if err != nil {
		return false, err
	}
	line := answer.Pick(shown[answer.Kind]...)
	line["event"] = answer.Kind
	if err := protocol.Print(line); err != nil {
		return false, err
	}
	outcome, output, err := await(c, answer)
	if err != nil {
		return false, fmt.Errorf("%w; run the same command again to go on waiting", err)
	}
	return outcome == "succeeded", protocol.Print(protocol.Fields{"outcome": outcome, "output": output})
}

// shown says what to print of each answer of the gate.
var shown = map[string][]string{
	"Decision": {"decision", "request_id", "reason"},
	"Held":     {"scope"},
	"Repeated": {"decision", "state"},
	"Refused":  {"code", "message"},
}

// submit writes the intent and returns the gate's answer.
func submit(c *protocol.Client, jobID, topic, payload string) (protocol.Event, error) {
	agent, salt := c.Signer.Name(), c.Signer.Salt(jobID)
	keyID := protocol.KeyID(c.Tenant, agent, jobID, time.Now())
	key, err := c.Key(keyID, protocol.Fields{"create": true})
	if err != nil {
		return protocol.Event{}, err
	}
	nonce := make([]byte, protocol.NonceSize)
	rand.Read(nonce) // It never fails.
	isAnswer, err := c.Send("job.intents", agent, jobID, protocol.Event{Kind: "Intent", Fields: protocol.Fields{
		"job_id": jobID, "agent_id": agent, "agent_version": "go-example-1", "topic": topic, "tenant": c.Tenant,
		"payload":  protocol.Seal(key, keyID, nonce, salt, payload),
		"job_hash": protocol.JobHash(payload, topic, agent, nil, salt),
	}})
	if err != nil {
		return protocol.Event{}, err
	}
	answer, err := c.Find("job.decisions", protocol.Patience, isAnswer,
		"Decision", "Held", "Compared", "LookupAwaited", "Repeated", "Refused")
	if err != nil {
		err = fmt.Errorf("%w; check that the gate runs, then run the same command again", err)
	}
	return answer, err
}

// await returns how the job ended. After Repeated that can lie before the answer, so it reads from the start.
func await(c *protocol.Client, answer protocol.Event) (outcome any, output json.RawMessage, err error) {
	if answer.Kind == "Refused" {
		return "refused", nil, nil
	}
	// A job id can be used again after a while; submission_seq tells the uses apart.
	ours := func(e protocol.Event) bool {
		return e.Get("agent_id") == answer.Get("agent_id") && e.Get("job_id") == answer.Get("job_id") &&
			e.Get("submission_seq") == answer.Get("submission_seq")
	}
	end, err := c.Find("job.decisions", 2*time.Minute, func(e protocol.Event) bool {
		return ours(e) && (e.Kind == "Closed" || e.Get("decision") == "DENY")
	}, "Closed", "Decision")
	if err != nil {
		return nil, nil, err
	}
	if end.Kind == "Decision" {
		return "denied", nil, nil
	}
	if outcome = end.Get("outcome"); outcome != "succeeded" && outcome != "failed" {
		return outcome, nil, nil
	}
	result, err := c.Find("job.results", protocol.Patience, func(e protocol.Event) bool {
		return ours(e) && e.Get("attempt") == end.Get("attempt")
	}, "Result")
	if outcome == "failed" && errors.Is(err, context.DeadlineExceeded) {
		return outcome, nil, nil // No worker has reported on it.
	} else if err != nil {
		return nil, nil, err
	}
	output, err = c.Open(result, "output", nil)
	return outcome, output, err
}
