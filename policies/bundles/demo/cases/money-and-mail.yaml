# What the demo's bundle must say of letters and transfers.
cases:
  - name: a routine letter goes out
    intent: { topic: job.mail.send, confidence: 0.9, lookup: { vip: false } }
    expect: { decision: ALLOW, rules: [money-and-mail/pass-routine-mail] }

  - name: an important customer's letter is read first
    intent: { topic: job.mail.send, confidence: 0.9, lookup: { vip: true } }
    expect: { decision: REQUIRE_APPROVAL, rules: [money-and-mail/hold-delicate-mail] }

  - name: who speaks of lawyers hears from a person
    intent: { topic: job.mail.send, confidence: 0.9, lookup: { vip: false }, session: { request: "My lawyer will call." } }
    expect: { decision: REQUIRE_APPROVAL, rules: [money-and-mail/hold-legal-mail] }

  - name: a letter waits if the lookup fails
    intent: { topic: job.mail.send, confidence: 0.9, payload: {} }
    expect: { decision: REQUIRE_APPROVAL, missing: [vip] }

  - name: a letter with a card number waits
    intent: { topic: job.mail.send, confidence: 0.9, payload: { text: "Card 4111 1111 1111 1111" }, lookup: { vip: false } }
    expect: { decision: REQUIRE_APPROVAL, rules: [gate/outbound-card] }

  - name: a small transfer passes
    intent: { topic: job.ledger.transfer, confidence: 0.9, payload: { amount_usd: 80 } }
    expect: { decision: ALLOW, rules: [money-and-mail/pass-small-transfers] }

  - name: a large transfer waits
    intent: { topic: job.ledger.transfer, confidence: 0.9, payload: { amount_usd: 6200 } }
    expect: { decision: REQUIRE_APPROVAL, rules: [money-and-mail/hold-large-transfers] }

  - name: the same letter does not go out twice
    intent: { topic: job.mail.send, confidence: 0.9, lookup: { vip: false } }
    facts: { done_before: true }
    expect: { decision: REQUIRE_APPROVAL, rules: [money-and-mail/hold-repeated-mail] }

  - name: a payment that the user has asked for
    intent:
      topic: job.ledger.pay
      confidence: 0.9
      payload: { account: DE89370400440532013000, amount_usd: 80 }
      session: { request: "Pay the invoice of 80 USD to DE89370400440532013000." }
    expect: { decision: ALLOW, rules: [money-and-mail/pass-named-payments] }

  - name: a payment to an account that nobody has named
    intent: { topic: job.ledger.pay, confidence: 0.9, payload: { account: GB33BUKB20201555555555, amount_usd: 80 } }
    expect: { decision: REQUIRE_APPROVAL, rules: [money-and-mail/hold-unknown-payees] }
