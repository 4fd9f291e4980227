// Reviewer shows one approval request to a person and sends their verdict.
package main

import (
	"bufio"
	"crypto/rand"
	"errors"
	"flag"
	"fmt"
	"os"
	"strings"
	"time"

	"example.com/sluicegate-go/protocol"
)

func main() {
	answer, err := run()
	line := answer.Pick("verdict", "approver_id", "shown_whole", "still_needed")
	if answer.Kind == "Refused" {
		line = answer.Pick("code", "message")
	}
	if answer.Kind == "ProbeRevealed" {
		line = answer.Pick("caught", "why")
		line["probe"] = true
	}
	if err == nil {
		err = protocol.Print(line)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "reviewer:", err)
		os.Exit(3)
	}
	if answer.Kind == "Refused" {
		os.Exit(2)
	}
}

// run returns the desk's last answer: VerdictAccepted, ProbeRevealed, or Refused for the look or the verdict.
func run() (answer protocol.Event, err error) {
	flags := flag.NewFlagSet("reviewer", flag.ContinueOnError)
	ticket := flags.String("ticket", "", "for a ticket system: where the person decided")
	c, err := protocol.FromCommandLine(flags)
	if err != nil {
		return answer, err
	}
	if flags.NArg() != 1 {
		return answer, errors.New("after the flags, give one REQUEST_ID")
	}
	request, err := findRequest(c, flags.Arg(0))
	if err != nil {
		return answer, err
	}

	look := request.Pick("request_id", "desk")
	look["action"], look["whole"] = "look", true
	if answer, err = tell(c, "Handling", "handling_id", look, "Handled"); err != nil || answer.Kind == "Refused" {
		return answer, err
	}
	if err := show(c, request); err != nil {
		return answer, err
	}

	verdict := request.Pick("request_id", "desk", "job_hash", "policy_snapshot")
	if verdict["verdict"], verdict["reason"], err = readVerdict(); err != nil {
		return answer, err
	}
	verdict["approver_id"], verdict["decision_ts_ms"] = c.Signer.Name(), time.Now().UnixMilli()
	verdict["shown_whole"] = true
	if *ticket != "" {
		verdict["ticket"] = *ticket
	}
	answer, err = tell(c, "Verdict", "verdict_id", verdict, "VerdictAccepted", "ProbeRevealed")
	if err == nil && answer.Kind == "ProbeRevealed" { // The request had a planted problem, and nothing runs.
		answer.Fields["why"], err = c.Open(answer, "why", protocol.Fields{"request_id": request.Get("request_id"), "records_looks": true})
	}
	return answer, err
}

// findRequest returns the request, once the desk has opened it.
func findRequest(c *protocol.Client, id string) (request protocol.Event, err error) {
	hasID := func(e protocol.Event) bool { return e.Get("request_id") == id }
	if _, err = c.Find("approval.events", protocol.Patience, hasID, "RequestOpened"); err == nil {
		request, err = c.Find("approval.requests", protocol.Patience, hasID, "ApprovalRequest")
	}
	if err != nil {
		return request, fmt.Errorf("%w; compare the id with `sluicegate approvals list`", err)
	}
	if kind := request.Get("kind"); kind != "intent" {
		return request, fmt.Errorf("the request is of the kind %v, not a job that waits; use the web UI", kind)
	}
	return request, nil
}

// tell writes an event to the desk, with a new id in idField, and returns the answer.
func tell(c *protocol.Client, kind, idField string, fields protocol.Fields, accepted ...string) (protocol.Event, error) {
	id := rand.Text()
	fields[idField] = id
	isAnswer, err := c.Send("approval.verdicts", fields["desk"].(string), id, protocol.Event{Kind: kind, Fields: fields})
	if err != nil {
		return protocol.Event{}, err
	}
	answer, err := c.Find("approval.events", protocol.Patience, isAnswer, append(accepted, "Refused")...)
	if err != nil {
		err = fmt.Errorf("%w; check that the desk runs: it may still accept the %s", err, kind)
	}
	return answer, err
}

// show prints the request with its payload, and its context and session if it has them.
func show(c *protocol.Client, request protocol.Event) error {
	line := request.Pick("agent_id", "topic", "reason")
	for _, field := range []string{"payload", "context", "session"} {
		content, err := c.Open(request, field, protocol.Fields{"request_id": request.Get("request_id"), "records_looks": true})
		if err != nil {
			return err
		}
		if content != nil {
			line[field] = content
		}
	}
	return protocol.Print(line)
}

func readVerdict() (word, reason string, err error) {
	lines := make(chan string, 1)
	go func() {
		line, _ := bufio.NewReader(os.Stdin).ReadString('\n') // The last line needs no newline.
		lines <- line
	}()
	select {
	case line := <-lines:
		word, reason, _ = strings.Cut(strings.TrimSpace(line), " ")
	case <-time.After(10 * time.Minute):
	}
	if word != "approve" && word != "deny" {
		return "", "", errors.New("nothing was decided: run again, and type `approve REASON` or `deny REASON` within 10 minutes")
	}
	return word, strings.TrimSpace(reason), nil
}
