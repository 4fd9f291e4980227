// Lookup answers the gate's question about one job: is the customer to whom a letter goes a VIP?
package main

import (
	"crypto/rand"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"strings"
	"time"

	"example.com/sluicegate-go/protocol"
)

// plans stands for the company's customer records.
var plans = map[string]string{"Ann": "basic", "Bea": "platinum"}

func main() {
	if err := run(); err != nil {
		fmt.Fprintln(os.Stderr, "lookup:", err)
		os.Exit(3)
	}
}

func run() error {
	flags := flag.NewFlagSet("lookup", flag.ContinueOnError)
	c, err := protocol.FromCommandLine(flags)
	if err != nil {
		return err
	}
	if flags.NArg() != 1 {
		return errors.New("after the flags, give one JOB_ID")
	}
	isWanted := func(e protocol.Event) bool { return e.Get("job_id") == flags.Arg(0) && e.Get("scanner") == "" }
	question, err := c.Find("job.grants."+c.Signer.Name(), 2*time.Minute, isWanted, "Lookup")
	if err != nil {
		return err
	}
	voucher := protocol.Fields{"grounds": []string{question.Headers["sg_voucher"]}}
	payload, jobHash, err := open(c, question, voucher)
	if err != nil {
		return err
	}

	answer := question.Pick("lookup_id", "job_id", "agent_id")
	answer["job_hash"], answer["worker_id"] = jobHash, "go-example"
	var letter struct{ Customer struct{ Name string } }
	texts := protocol.Fields{}
	if json.Unmarshal(payload, &letter) != nil || plans[letter.Customer.Name] == "" {
		answer["has_failed"], texts["error"] = true, "there is no such customer"
	} else {
		plan, vip := plans[letter.Customer.Name], 0.0
		if plan == "platinum" {
			vip = 1
		}
		answer["facts"] = []protocol.Fields{{"name": "vip", "value": vip, "source": "worker", "is_boolean": true}}
		texts["details"] = protocol.Fields{"plan": plan}
	}
	sealed, err := seal(c, question, voucher, texts)
	if err != nil {
		return err
	}
	answer["texts"] = protocol.Fields{"sluicegate.Sealed": sealed}
	id, agent := "answer-"+question.Get("lookup_id").(string), question.Get("agent_id").(string)
	if _, err = c.Send("job.intents", agent, id, protocol.Event{Kind: "LookupAnswer", Fields: answer}); err != nil {
		return err
	}
	return protocol.Print(protocol.Fields{"answered": question.Get("lookup_id")})
}

// open returns the question's payload, and the job hash that it has computed from that payload.
func open(c *protocol.Client, question protocol.Event, voucher protocol.Fields) ([]byte, string, error) {
	salt, payload, err := c.OpenWithSalt(question, "payload", voucher)
	if err != nil {
		return nil, "", err
	}
	var tags []string
	listed, _ := question.Get("risk_tags").([]any)
	for _, tag := range listed {
		tags = append(tags, tag.(string))
	}
	topic, agent := question.Get("topic").(string), question.Get("agent_id").(string)
	return payload, protocol.JobHash(string(payload), topic, agent, tags, salt), nil
}

// seal encrypts the answer's texts with a key that the job's agent cannot get.
func seal(c *protocol.Client, question protocol.Event, voucher, texts protocol.Fields) (protocol.Sealed, error) {
	keyID := protocol.LookupKeyID(question.Get("payload").(protocol.Fields)["key_id"].(string))
	key, err := c.Key(keyID, voucher)
	if err != nil {
		return protocol.Sealed{}, err
	}
	content, _ := json.Marshal(texts) // Plain values cannot fail.
	padded := string(content) + strings.Repeat(" ", 255-(len(content)+255)%256)
	random := make([]byte, protocol.NonceSize+protocol.SaltSize)
	rand.Read(random) // It never fails.
	return protocol.Seal(key, keyID, random[:protocol.NonceSize], random[protocol.NonceSize:], padded), nil
}
