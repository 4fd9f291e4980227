# Documents that are refused, each with every fault: file:line:column, severity, message; what to do.
# A warning alone refuses nothing.
cases:
  - name: a key that stands twice
    files:
      a.yaml: |
        version: v1
        rules:
          - match: { topics: ["*"] }
            decision: deny
            decision: allow
    faults:
      - 'a.yaml:5:5: error: the key `decision` is written twice, first in line 4; remove one of them'
  - name: a key that stands twice in JSON
    files:
      a.json: |
        {"rules": [
          {"match": {"topics": ["*"]},
           "decision": "deny", "decision": "allow"}]}
    faults:
      - 'a.json:3:24: error: the key `decision` is written twice, first in line 3; remove one of them'
  - name: a byte-order mark within a document
    files:
      a.yaml: "version: v1\r\uFEFF rules: []\n"
    faults:
      - 'a.yaml:2:1: error: there is an invisible byte-order mark (U+FEFF) here; remove it'
  - name: aliases that grow
    files:
      a.yaml: |
        a: &a [x, x, x, x, x, x, x, x, x, x]
        b: &b [*a, *a, *a, *a, *a, *a, *a, *a, *a, *a]
        c: &c [*b, *b, *b, *b, *b, *b, *b, *b, *b, *b]
        d: [*c, *c]
    faults:
      - 'a.yaml:3:40: error: aliases add more than 1000 values; write the value here'
  - name: an alias to itself
    files:
      a.yaml: |
        rules: &r
          - *r
    faults:
      - 'a.yaml:2:5: error: the alias `*r` refers to itself or to nothing; write the value here'
  - name: a tag that makes an object
    files:
      a.yaml: |
        version: !!python/object/apply:os.system ["true"]
        rules:
          - match: { topics: ["*"] }
            decision: allow
    faults:
      - 'a.yaml:1:10: error: the tag `!!python/object/apply:os.system` is not allowed; remove it, and put text in quotes'
  - name: a harmless tag
    files:
      a.yaml: |
        version: !!str v1
        rules:
          - match: { topics: ["*"] }
            decision: allow
    faults:
      - 'a.yaml:1:10: error: the tag `!!str` is not allowed; remove it, and put text in quotes'
  - name: no for false
    files:
      a.yaml: |
        rules:
          - match: { first_time_action: no }
            decision: deny
    faults:
      - 'a.yaml:2:33: error: `no` means false to some YAML readers and text to others; write `false`, or `"no"` for the text'
  - name: on for a key
    files:
      a.yaml: |
        rules:
          - match: { topics: ["*"] }
            decision: deny
            on: x
    faults:
      - 'a.yaml:4:5: error: `on` means true to some YAML readers and text to others; write `true`, or `"on"` for the text'
  - name: numbers that readers disagree on
    files:
      a.yaml: |
        rules:
          - match: { amount_usd_above: 1_000 }
            decision: deny
          - match: { amount_usd_above: 010 }
            decision: deny
          - match: { amount_usd_above: 1:30 }
            decision: deny
          - match: { amount_usd_above: 1e3 }
            decision: deny
          - match: { amount_usd_above: .inf }
            decision: deny
    faults:
      - 'a.yaml:2:32: error: `1_000` is a number to some YAML readers and text to others; write plain decimal digits, or put it in quotes'
      - 'a.yaml:4:32: error: `010` is a number to some YAML readers and text to others; write plain decimal digits, or put it in quotes'
      - 'a.yaml:6:32: error: `1:30` is a number to some YAML readers and text to others; write plain decimal digits, or put it in quotes'
      - 'a.yaml:8:32: error: `1e3` is a number to some YAML readers and text to others; write plain decimal digits, or put it in quotes'
      - 'a.yaml:10:32: error: `.inf` is a number to some YAML readers and text to others; write plain decimal digits, or put it in quotes'
  - name: a number that JSON cannot hold
    files:
      a.yaml: |
        rules:
          - match: { amount_usd_above: 9007199254740993 }
            decision: deny
    faults:
      - 'a.yaml:2:32: error: `9007199254740993` is outside the whole numbers that JSON can hold exactly (up to 9007199254740991); put it in quotes, or write a smaller number'
  - name: a merge key
    files:
      a.yaml: |
        rules:
          - match: { topics: ["*"] }
            <<: { decision: allow }
    faults:
      - 'a.yaml:2:5: error: `decision` is missing; add `decision`'
      - 'a.yaml:3:5: error: merge keys (`<<`) are not allowed; copy the keys here'
  - name: a second document in one file
    files:
      a.yaml: |
        rules:
          - match: { topics: ["*"] }
            decision: allow
        ---
        version: v2
    faults:
      - 'a.yaml:4:1: error: the file has a second document; move it to another file'
  - name: an empty file
    files:
      a.yaml: |
        # nothing
    faults:
      - 'a.yaml:1:1: error: the document is empty; add content or remove the file'
  - name: a file that is no mapping
    files:
      a.yaml: |
        - rules
    faults:
      - 'a.yaml:1:1: error: the document must be a mapping; begin with `key: value`'
  - name: YAML that breaks off
    files:
      a.yaml: |
        rules: [
    faults:
      - 'a.yaml:2:1: error: invalid YAML: did not find expected node content; correct it here'
  - name: JSON that breaks off
    files:
      a.json: |
        {"rules": [
          {]}
    faults:
      - 'a.json:2:4: error: invalid JSON: expecting property name enclosed in double quotes; correct it here'
  - name: NaN in JSON
    files:
      a.json: |
        {"rules": [{"match": {"amount_usd_above": NaN}, "decision": "deny"}]}
    faults:
      - 'a.json:1:43: error: `NaN` is not a finite number; write plain decimal digits'
  - name: depth
    files:
      a.yaml: |
        rules: [[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[]]]]]]]]]]]]]]]]]]]]]]]]]]]]]]]]]]]]]]]]
    faults:
      - 'a.yaml:1:39: error: nested deeper than 32 levels; make the document smaller'
  - name: a key that is not text
    files:
      a.yaml: |
        rules:
          - match: { topics: ["*"] }
            decision: allow
        1: x
    faults:
      - 'a.yaml:4:1: error: the key `1` is not text; put it in quotes'
  - name: a kind nobody knows
    files:
      a.yaml: |
        rule:
          - match: { topics: ["*"] }
    faults:
      - 'a.yaml:1:1: error: the kind of this document is unknown; did you mean `rules`?'
  - name: a document that is known only by its file name
    files:
      tools.yaml: |
        actions: []
    faults:
      - 'tools.yaml:1:1: error: the kind of this document is unknown; `actions` is read only from a file named `actions.yaml`, so rename this file or merge the two'
  - name: an unknown key, and the nearest one
    files:
      a.yaml: |
        rules:
          - mach: { topics: ["*"] }
            match: { topics: ["*"] }
            decision: allow
    faults:
      - 'a.yaml:2:5: error: unknown key `mach`; did you mean `match`?'
  - name: an unknown decision, and the nearest one
    files:
      a.yaml: |
        rules:
          - match: { topics: ["*"] }
            decision: require_aproval
    faults:
      - 'a.yaml:3:15: error: `require_aproval` is not a known value; did you mean `require_approval`?'
  - name: a decision in capitals
    files:
      a.yaml: |
        rules:
          - match: { topics: ["*"] }
            decision: DENY
    faults:
      - 'a.yaml:3:15: error: `DENY` is not a known value; did you mean `deny`?'
  - name: a rule without a decision
    files:
      a.yaml: |
        rules:
          - match: { topics: ["*"] }
    faults:
      - 'a.yaml:2:5: error: `decision` is missing; add `decision`'
  - name: a rule without a match, and one with an empty match
    files:
      a.yaml: |
        rules:
          - decision: deny
          - match: {}
            decision: deny
    faults:
      - 'a.yaml:2:5: error: `match` is missing; add `match`'
      - 'a.yaml:3:12: error: an empty match matches nothing; write `topics: ["*"]` to match everything'
  - name: lists that are empty
    files:
      a.yaml: |
        rules:
          - match: { topics: [] }
            decision: deny
          - match: { risk_tags: [] }
            decision: deny
          - match:
              topics:
            decision: deny
    faults:
      - 'a.yaml:2:22: error: `topics` is empty; add an entry or remove the key'
      - 'a.yaml:4:25: error: `risk_tags` is empty; add an entry or remove the key'
      - 'a.yaml:7:7: error: `topics` is empty; add an entry or remove the key'
  - name: a wrong wildcard
    files:
      a.yaml: |
        rules:
          - match: { topics: ["job.?", "job.[ab]"] }
            decision: deny
    faults:
      - 'a.yaml:2:23: error: `?` is not allowed in a pattern; `*` is the only wildcard; list several patterns instead'
      - 'a.yaml:2:32: error: `[` is not allowed in a pattern; `*` is the only wildcard; list several patterns instead'
  - name: unknown match keys, and the nearest ones
    files:
      a.yaml: |
        rules:
          - match: { topic: ["*"], risk_tag: [prod], confidence_bellow: 0.5, confidense_below: 0.5, first_time_acton: true }
            decision: deny
    faults:
      - 'a.yaml:2:14: error: unknown key `topic`; did you mean `topics`?'
      - 'a.yaml:2:28: error: unknown key `risk_tag`; did you mean `risk_tags`?'
      - 'a.yaml:2:46: error: unknown key `confidence_bellow`; did you mean `confidence_below`?'
      - 'a.yaml:2:70: error: unknown fact `confidense`; did you mean `confidence_below`? else declare the fact `confidense` in actions.yaml'
      - 'a.yaml:2:93: error: unknown fact `first_time_acton`; did you mean `first_time_action`? else declare the fact `first_time_acton` in actions.yaml'
  - name: a fact nobody declares
    files:
      a.yaml: |
        rules:
          - match: { shoe_size_above: 46 }
            decision: deny
      b.yaml: |
        rules: []
    faults:
      - 'a.yaml:2:14: warning: nothing declares the fact `shoe_size`, so the rule never matches; declare it in actions.yaml'
      - 'b.yaml:1:8: error: `rules` is empty; add an entry or remove the key'
  - name: thresholds out of range
    files:
      a.yaml: |
        rules:
          - match: { confidence_below: 70 }
            decision: deny
          - match: { anomaly_score_above: -0.1 }
            decision: deny
          - match: { retry_count_above: -1 }
            decision: deny
    faults:
      - 'a.yaml:2:32: error: threshold `70` is out of range: `confidence` is a number from 0 to 1; write a number from 0 to 1'
      - 'a.yaml:4:35: error: threshold `-0.1` is out of range: `anomaly_score` is a number from 0 to 1; write a number from 0 to 1'
      - 'a.yaml:6:33: error: threshold `-1` is out of range: `retry_count` is a number from 0; write a number from 0'
  - name: thresholds that nothing meets
    files:
      a.yaml: |
        rules:
          - match: { anomaly_score_above: 1 }
            decision: deny
          - match: { confidence_below: 0 }
            decision: deny
          - match: { amount_usd_above: 10, amount_usd_below: 5 }
            decision: deny
    faults:
      - 'a.yaml:2:35: error: `anomaly_score_above: 1` can never match: `anomaly_score` is a number from 0 to 1; change the threshold'
      - 'a.yaml:4:32: error: `confidence_below: 0` can never match: `confidence` is a number from 0 to 1; change the threshold'
      - 'a.yaml:6:32: error: no value of `amount_usd` is above `10` and below `5`; change the thresholds'
  - name: thresholds of the wrong type
    files:
      a.yaml: |
        rules:
          - match: { confidence_below: "0.7", amount_usd_above: true, first_time_action: 1, retry_count: 3 }
            decision: deny
    faults:
      - 'a.yaml:2:32: error: `confidence_below` compares with a number; write a number'
      - 'a.yaml:2:57: error: `amount_usd_above` compares with a number; write a number'
      - 'a.yaml:2:82: error: `first_time_action` is true or false; write `true` or `false`'
      - 'a.yaml:2:85: error: `retry_count` is compared as a number; write `retry_count_above` or `retry_count_below`, and a number'
  - name: an unknown constraint, and the nearest one
    files:
      a.yaml: |
        rules:
          - match: { topics: ["*"] }
            decision: require_approval
            constraints: { max_runtime: 900, network_allowlist: api.example, max_affected_rows: 1.5, max_amount_usd: -1, read_only: 1 }
    faults:
      - 'a.yaml:4:20: error: unknown constraint `max_runtime`; did you mean `max_runtime_sec`? or declare it under `constraint_types`'
      - 'a.yaml:4:57: error: `network_allowlist` must be a list of texts without duplicates; write a list of texts without duplicates'
      - 'a.yaml:4:89: error: `max_affected_rows` must be a whole number, 0 or more; write a whole number, 0 or more'
      - 'a.yaml:4:110: error: `max_amount_usd` must be a number, 0 or more; write a number, 0 or more'
      - 'a.yaml:4:125: error: `read_only` must be `true` or `false`; write `true` or `false`'
  - name: constraints on an allow
    files:
      a.yaml: |
        rules:
          - match: { topics: ["*"] }
            decision: allow
            constraints: { read_only: true }
    faults:
      - 'a.yaml:3:15: error: an `allow` rule cannot have constraints; write `allow_with_constraints` or remove the constraints'
  - name: a rule id that stands twice, also the one made from its place
    files:
      a.yaml: |
        rules:
          - { id: x, match: { topics: [a] }, decision: deny }
          - { id: x, match: { topics: [b] }, decision: deny }
          - { id: a/3, match: { topics: [c] }, decision: deny }
          - { match: { topics: [d] }, decision: deny }
    faults:
      - 'a.yaml:3:11: error: the rule id `x` is used twice; give each rule its own id'
      - 'a.yaml:5:5: error: the rule id `a/3` is used twice; give each rule its own id'
  - name: rules that an earlier one leaves nothing
    files:
      refunds.yaml: |
        rules:
          - id: large
            match: { topics: ["job.*.refund"], amount_usd_above: 100 }
            decision: require_approval
          - id: larger
            match: { topics: ["job.support.refund", "job.shop.*.refund"], amount_usd_above: 5000 }
            decision: deny
          - id: any-amount
            match: { topics: ["job.*.refund"] }
            decision: allow
          - match: { topics: ["job.shop.refund"], risk_tags: [prod], amount_usd_below: 5 }
            decision: allow
    faults:
      - 'refunds.yaml:5:9: error: rule `larger` is never used: `large` in line 2 matches everything that it matches; move it up or remove it'
      - 'refunds.yaml:11:5: error: rule `refunds/3` is never used: `any-amount` in line 8 matches everything that it matches; move it up or remove it'
      - 'refunds.yaml:11:43: warning: agents can add tags themselves, so an agent can make this `risk_tags` match; use `topics` and `risk_tags_only`'
  - name: matches that nothing fits
    files:
      actions.yaml: |
        actions:
          - { topics: ["*"], facts: { urgency: urgency } }
      a.yaml: |
        rules:
          - match: { risk_tags: [prod], risk_tags_only: [read] }
            decision: deny
          - match: { risk_tags_all: [prod], risk_tags_only: [] }
            decision: deny
          - match: { urgency: true, urgency_above: 3 }
            decision: deny
    faults:
      - 'a.yaml:2:5: error: no tag of `risk_tags` is in `risk_tags_only`, so the match never applies; change or remove one of the two'
      - 'a.yaml:4:5: error: `prod` of `risk_tags_all` is not in `risk_tags_only`, so the match never applies; change or remove one of the two'
      - 'a.yaml:6:5: error: `urgency` cannot be a number and also true or false, so the match never applies; change or remove one of the two'
  - name: a version that is no text
    files:
      a.yaml: |
        version: 1
        rules:
          - match: { topics: ["*"] }
            decision: allow
    faults:
      - 'a.yaml:1:10: error: expected text, found `1`; write text, in quotes'
  - name: two documents of one layer
    files:
      a.yaml: |
        rules:
          - match: { topics: ["*"] }
            decision: allow
      a.yml: |
        rules:
          - match: { topics: ["*"] }
            decision: allow
    faults:
      - 'a.yml:1:1: error: `a.yml` and `a.yaml` are the same kind of document; remove one, or rename one'
  - name: a layer with a name that is taken
    files:
      default.yaml: |
        rules:
          - match: { topics: ["*"] }
            decision: allow
    faults:
      - 'default.yaml:1:1: error: `default` is a reserved layer name; rename the file'
  - name: bundle.yaml
    files:
      a.yaml: |
        rules:
          - match: { topics: ["*"] }
            decision: allow
      bundle.yaml: |
        defalt: deny
        mode: observed
        constraint_types:
          max_runtime_sec: { type: number, merge: min }
          hosts: { type: list, merge: min }
    faults:
      - 'bundle.yaml:1:1: error: unknown key `defalt`; did you mean `default`?'
      - 'bundle.yaml:2:7: error: `observed` is not a known value; did you mean `observe`?'
      - 'bundle.yaml:4:3: error: `max_runtime_sec` is built in; remove it or choose another name'
      - 'bundle.yaml:5:31: error: a list constraint cannot merge by `min`; use `intersection` or `union`'
  - name: "bundle.yaml: constraint types"
    files:
      a.yaml: |
        rules:
          - match: { topics: ["*"] }
            decision: allow
      bundle.yaml: |
        default_constraints: { max_runtime_sec: x }
        constraint_types:
          max_runtime_sec: { type: number, merge: min }
          hosts: { type: list, merge: min }
    faults:
      - 'bundle.yaml:1:41: error: `max_runtime_sec` must be a number, 0 or more; write a number, 0 or more'
      - 'bundle.yaml:3:3: error: `max_runtime_sec` is built in; remove it or choose another name'
      - 'bundle.yaml:4:31: error: a list constraint cannot merge by `min`; use `intersection` or `union`'
  - name: agents.yaml
    files:
      a.yaml: |
        rules:
          - match: { topics: ["*"] }
            decision: allow
      agents.yaml: |
        agents:
          - { id: a, owner: o, version: "1", key: { kind: ed25519 } }
          - { id: a, owner: o, version: 1, key: { kind: hmac, public_key: AAAA } }
          - { id: "a b", owner: o, version: "1", key: { kind: rsa } }
    faults:
      - 'agents.yaml:2:43: error: an `ed25519` key needs a `public_key`; add it in base64, or use `hmac`'
      - 'agents.yaml:3:11: error: the id `a` is used twice; remove one of them'
      - 'agents.yaml:3:33: error: expected text, found `1`; write text, in quotes'
      - 'agents.yaml:3:67: error: an `hmac` key has no public key; remove it or use `ed25519`'
      - 'agents.yaml:3:67: error: this is not an Ed25519 public key; write the 32-byte public key in base64'
      - 'agents.yaml:4:11: error: `a b` is not valid here; use letters, digits, `_`, `.` and `-` between letters or digits, at most 100'
      - 'agents.yaml:4:55: error: `rsa` is not a known value; use one of `ed25519`, `hmac`'
  - name: reviewers.yaml
    files:
      a.yaml: |
        rules:
          - match: { topics: ["*"] }
            decision: allow
      reviewers.yaml: |
        people:
          - { id: ken, name: Ken, public_key: AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA= }
          - { id: rosa, name: Rosa, public_key: AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA= }
        queues:
          ops: { members: [kn] }
    faults:
      - 'reviewers.yaml:3:41: error: `ken` has the same public key; give each person their own key'
      - 'reviewers.yaml:5:20: error: there is no person `kn`; did you mean `ken`?'
  - name: actions.yaml
    files:
      a.yaml: |
        rules:
          - match: { topics: ["*"] }
            decision: allow
      actions.yaml: |
        actions:
          - { topics: ["job.*"], pool: Deploy, retry: maybe, reversible: 1, tags: [x] }
    faults:
      - 'actions.yaml:2:32: error: `Deploy` is not valid here; use lower case letters, digits and `-` between them, at most 50: it is part of a topic''s name'
      - 'actions.yaml:2:47: error: `maybe` is not a known value; use one of `ask`, `safe`'
      - 'actions.yaml:2:66: error: expected `true` or `false`, found `1`; write `true` or `false`'
      - 'actions.yaml:2:69: error: unknown key `tags`; did you mean `risk_tags`?'
  - name: audit, autonomy and workflow documents
    files:
      audit.yaml: |
        audit:
          sampling: { rate: 1.5, strategy: stratifed }
          mandatory:
            - match: { amount_usd_abov: 1 }
      levels.yaml: |
        autonomy_levels:
          level_0:
            name: x
            rules:
              - { match: {}, decision: allow }
          levl_1:
            name: y
            rules:
              - { match: { topics: [a] }, decision: allow }
      flow.yaml: |
        name: f
        trigger: t
        steps:
          one: { type: action, depends_on: [tow] }
          two: { type: action, topic: job.x, constraints: { max_runtime: 1 } }
    faults:
      - 'audit.yaml:2:21: error: `1.5` is out of range; write a number at most 1'
      - 'audit.yaml:2:36: error: `stratifed` is not a known value; did you mean `stratified`?'
      - 'audit.yaml:4:16: error: unknown key `amount_usd_abov`; did you mean `amount_usd_above`?'
      - 'flow.yaml:4:8: error: an action needs `topic`; add `topic`'
      - 'flow.yaml:4:37: error: there is no step `tow`; did you mean `two`?'
      - 'flow.yaml:5:53: error: unknown constraint `max_runtime`; did you mean `max_runtime_sec`? or declare it under `constraint_types`'
      - 'levels.yaml:5:18: error: an empty match matches nothing; write `topics: ["*"]` to match everything'
      - 'levels.yaml:6:3: error: `levl_1` is not valid here; use `level_0`, `level_1` and so on'
  - name: every fault of every file at once
    files:
      a.yaml: |
        rules:
          - match: { topics: ["job.*"] }
            decision: alow
          - match: { confidence_below: 7 }
            decision: deny
            constraint: {}
      b.yaml: |
        rules:
          - match: { topics: ["*"] }
            decision: deny
            decision: deny
      c.json: |
        {
    faults:
      - 'a.yaml:3:15: error: `alow` is not a known value; did you mean `allow`?'
      - 'a.yaml:4:32: error: threshold `7` is out of range: `confidence` is a number from 0 to 1; write a number from 0 to 1'
      - 'a.yaml:6:5: error: unknown key `constraint`; did you mean `constraints`?'
      - 'b.yaml:4:5: error: the key `decision` is written twice, first in line 3; remove one of them'
      - 'c.json:2:1: error: invalid JSON: expecting property name enclosed in double quotes; correct it here'
  - name: a warning alone refuses nothing
    files:
      a.yaml: |
        rules:
          - match: { topics: ["*"] }
            decision: deny
            constraints: { read_only: true }
    faults:
      - 'a.yaml:4:5: warning: the constraints of a `deny` rule never apply; remove them'
  - name: a rule's key that is almost one
    files:
      a.yaml: |
        rules:
          - match: { topics: ["*"] }
            decision: require_approval
            reasn: x
    faults:
      - 'a.yaml:4:5: error: unknown key `reasn`; did you mean `reason`?'
  - name: a rule's key of another system
    files:
      a.yaml: |
        rules:
          - match: { topics: ["*"] }
            decision: require_approval
            effect: deny
    faults:
      - 'a.yaml:4:5: error: unknown key `effect`; use one of `allow_same_person`, `approvals`, `constraints`, `decision`, `editable`, `extend_sec`, `first_reviewer`, `id`, `match`, `message`, `on_timeout`, `permit`, ...'
  - name: a top-level key that no rules document has
    files:
      a.yaml: |
        rules:
          - match: { topics: ["*"] }
            decision: allow
        modes: observe
    faults:
      - 'a.yaml:4:1: error: unknown key `modes`; did you mean `mode`?'
  - name: a mode that is none
    files:
      a.yaml: |
        mode: shadow
        rules:
          - match: { topics: ["*"] }
            decision: allow
    faults:
      - 'a.yaml:1:7: error: `shadow` is not a known value; use one of `enforce`, `observe`'
  - name: a mode in the wrong place
    files:
      a.yaml: |
        rules:
          - match: { topics: ["*"] }
            decision: require_approval
            mode: observe
    faults:
      - 'a.yaml:4:5: error: unknown key `mode`; use one of `allow_same_person`, `approvals`, `constraints`, `decision`, `editable`, `extend_sec`, `first_reviewer`, `id`, `match`, `message`, `on_timeout`, `permit`, ...'
  - name: a decision that means nothing
    files:
      a.yaml: |
        rules:
          - match: { topics: ["*"] }
            decision: block
    faults:
      - 'a.yaml:3:15: error: `block` is not a known value; use one of `allow`, `allow_with_constraints`, `deny`, `require_approval`'
  - name: rules that are a mapping
    files:
      a.yaml: |
        rules:
          first:
            match: { topics: ["*"] }
            decision: deny
    faults:
      - 'a.yaml:2:3: error: expected a list, found a mapping; write a list'
  - name: a match that is a list
    files:
      a.yaml: |
        rules:
          - match: ["job.*"]
            decision: deny
    faults:
      - 'a.yaml:2:12: error: expected a mapping, found a list; write a mapping'
  - name: topics that are one text
    files:
      a.yaml: |
        rules:
          - match: { topics: "job.*" }
            decision: deny
    faults:
      - 'a.yaml:2:22: error: expected a list, found the text `job.*`; write `["job.*"]`'
  - name: tags that are one text
    files:
      a.yaml: |
        rules:
          - match: { risk_tags: prod }
            decision: deny
    faults:
      - 'a.yaml:2:25: error: expected a list, found the text `prod`; write `["prod"]`'
  - name: a topic that is a number
    files:
      a.yaml: |
        rules:
          - match: { topics: [7] }
            decision: deny
    faults:
      - 'a.yaml:2:23: error: expected text, found `7`; write text, in quotes'
  - name: a pattern with a space, an empty one, one that is long
    files:
      a.yaml: |
        rules:
          - match: { topics: ["job. *", "", "xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx"] }
            decision: deny
    faults:
      - 'a.yaml:2:23: error: a topic cannot have spaces; remove the space'
      - 'a.yaml:2:33: error: an empty pattern matches nothing; write a topic, or `"*"` for all'
      - 'a.yaml:2:37: error: the pattern is longer than 256 characters; shorten it'
  - name: a tag with a space
    files:
      a.yaml: |
        rules:
          - match: { risk_tags: ["two words"] }
            decision: deny
    faults:
      - 'a.yaml:2:26: error: `two words` is not valid here; use letters, digits and any of `_.:/-`, at most 100'
  - name: a rule id with a space
    files:
      a.yaml: |
        rules:
          - id: my rule
            match: { topics: ["*"] }
            decision: deny
    faults:
      - 'a.yaml:2:9: error: `my rule` is not valid here; use letters, digits and any of `_.:/-`, at most 100'
  - name: no people at all
    files:
      a.yaml: |
        rules:
          - match: { topics: ["*"] }
            decision: require_approval
            approvals: 0
    faults:
      - 'a.yaml:4:16: error: `0` is out of range; write a number at least 1'
  - name: more people than there may be, and part of one
    files:
      a.yaml: |
        rules:
          - match: { topics: [a] }
            decision: require_approval
            approvals: 21
          - match: { topics: [b] }
            decision: require_approval
            approvals: 1.5
    faults:
      - 'a.yaml:4:16: error: `21` is out of range; write a number at most 20'
      - 'a.yaml:7:16: error: expected a whole number, found `1.5`; write a whole number'
  - name: a time-out of nothing, below nothing, in words
    files:
      a.yaml: |
        rules:
          - match: { topics: [a] }
            decision: require_approval
            timeout_sec: 0
          - match: { topics: [b] }
            decision: require_approval
            timeout_sec: -5
          - match: { topics: [c] }
            decision: require_approval
            timeout_sec: 4h
    faults:
      - 'a.yaml:4:18: error: `0` is out of range; write a number above 0'
      - 'a.yaml:7:18: error: `-5` is out of range; write a number above 0'
      - 'a.yaml:10:18: error: expected a number, found the text `4h`; write a number'
  - name: a way to end that is none
    files:
      a.yaml: |
        rules:
          - match: { topics: [a] }
            decision: require_approval
            on_timeout: denied
          - match: { topics: [b] }
            decision: require_approval
            on_timeout: allow
    faults:
      - 'a.yaml:4:17: error: `denied` is not a known value; did you mean `deny`?'
      - 'a.yaml:7:17: error: `allow` is not a known value; use one of `approve`, `deny`, `escalate`'
  - name: a tier that is none
    files:
      a.yaml: |
        rules:
          - match: { topics: ["*"] }
            decision: require_approval
            tier: critical
    faults:
      - 'a.yaml:4:11: error: `critical` is not a known value; use one of `high`, `low`, `medium`'
  - name: nothing that may be edited, and paths that are none
    files:
      a.yaml: |
        rules:
          - match: { topics: [a] }
            decision: require_approval
            editable: []
          - match: { topics: [b] }
            decision: require_approval
            editable: ["a..b", "a[*]", ""]
          - match: { topics: [c] }
            decision: require_approval
            editable: note
    faults:
      - 'a.yaml:4:15: error: `editable` is empty; add an entry or remove the key'
      - 'a.yaml:7:16: error: `a..b` is not a valid path; write keys joined by dots, like `order.lines[0].price`; `#` at the end counts the entries'
      - 'a.yaml:7:24: error: `a[*]` finds many values; write `{ path: ..., of_many: sum }`, or `max`, as a fact in actions.yaml'
      - 'a.yaml:7:32: error: a path has 1 to 200 characters; write keys joined by dots, like `order.total`'
      - 'a.yaml:10:15: error: expected a list, found the text `note`; write `["note"]`'
  - name: a route that is no name
    files:
      a.yaml: |
        rules:
          - match: { topics: ["*"] }
            decision: require_approval
            route: finance team
    faults:
      - 'a.yaml:4:12: error: `finance team` is not valid here; use letters, digits, `_`, `.` and `-` between letters or digits, at most 100'
  - name: a route to no queue
    files:
      a.yaml: |
        rules:
          - match: { topics: ["*"] }
            decision: require_approval
            route: finance-approver
      reviewers.yaml: |
        people:
          - { id: ken, name: Ken }
        queues:
          finance-approvers: { members: [ken] }
    faults:
      - 'a.yaml:4:12: error: there is no queue `finance-approver` in reviewers.yaml; did you mean `finance-approvers`?'
  - name: what a request asks for on a rule that opens none
    files:
      a.yaml: |
        rules:
          - match: { topics: [a] }
            decision: allow
            approvals: 2
            route: q
          - match: { topics: [b] }
            decision: deny
            timeout_sec: 60
    faults:
      - 'a.yaml:5:5: warning: `route` has no effect: only a `require_approval` rule creates a request; remove it'
      - 'a.yaml:8:5: warning: `timeout_sec` has no effect: only a `require_approval` rule creates a request; remove it'
  - name: constraints that are a list
    files:
      a.yaml: |
        rules:
          - match: { topics: ["*"] }
            decision: require_approval
            constraints: [max_runtime_sec]
    faults:
      - 'a.yaml:4:18: error: expected a mapping, found a list; write a mapping'
  - name: a list of one thing twice
    files:
      a.yaml: |
        rules:
          - match: { topics: ["*"] }
            decision: require_approval
            constraints: { network_allowlist: [a, a] }
    faults:
      - 'a.yaml:4:39: error: `network_allowlist` must be a list of texts without duplicates; write a list of texts without duplicates'
  - name: a copy of an earlier rule
    files:
      a.yaml: |
        rules:
          - { id: one, match: { topics: ["job.*"], risk_tags: [prod] }, decision: deny }
          - { id: two, match: { topics: ["job.*"], risk_tags: [prod] }, decision: deny }
    faults:
      - 'a.yaml:3:11: error: rule `two` is never used: `one` in line 2 matches everything that it matches; move it up or remove it'
  - name: a star above everything
    files:
      a.yaml: |
        rules:
          - { id: all, match: { topics: ["*"] }, decision: require_approval }
          - { id: reads, match: { topics: ["job.*.read"] }, decision: allow }
          - { id: prod, match: { risk_tags: [prod] }, decision: deny }
    faults:
      - 'a.yaml:3:11: error: rule `reads` is never used: `all` in line 2 matches everything that it matches; move it up or remove it'
      - 'a.yaml:4:11: error: rule `prod` is never used: `all` in line 2 matches everything that it matches; move it up or remove it'
  - name: fewer tags, a lower threshold and a second condition, each behind a wider rule
    files:
      a.yaml: |
        rules:
          - { id: any, match: { risk_tags: [prod, write] }, decision: deny }
          - { id: one, match: { risk_tags: [prod] }, decision: deny }
          - { id: both, match: { risk_tags_all: [prod, write] }, decision: deny }
          - { id: low, match: { amount_usd_below: 100 }, decision: deny }
          - { id: lower, match: { amount_usd_below: 50 }, decision: deny }
          - { id: first, match: { amount_usd_below: 60, first_time_action: true }, decision: deny }
    faults:
      - 'a.yaml:3:11: error: rule `one` is never used: `any` in line 2 matches everything that it matches; move it up or remove it'
      - 'a.yaml:4:11: error: rule `both` is never used: `any` in line 2 matches everything that it matches; move it up or remove it'
      - 'a.yaml:6:11: error: rule `lower` is never used: `low` in line 5 matches everything that it matches; move it up or remove it'
      - 'a.yaml:7:11: error: rule `first` is never used: `low` in line 5 matches everything that it matches; move it up or remove it'
  - name: a rule inside a level of autonomy that is never reached
    files:
      ladder.yaml: |
        autonomy_levels:
          level_0:
            name: x
            rules:
              - { match: { topics: ["*"] }, decision: require_approval }
              - { match: { topics: ["job.read"] }, decision: allow }
    faults:
      - 'ladder.yaml:6:11: error: rule `level_0/1` is never used: `level_0/0` in line 5 matches everything that it matches; move it up or remove it'
  - name: a constraint type that is half one
    files:
      a.yaml: |
        rules:
          - match: { topics: ["*"] }
            decision: allow
      bundle.yaml: |
        constraint_types:
          waits: { type: number }
          truths: { type: boolean, merge: min }
          lists: { type: list, merge: or }
          whole: { type: int, merge: min }
          numbers: { type: number, merge: avg }
          Bad-Name: { type: number, merge: min }
    faults:
      - 'bundle.yaml:2:10: error: `merge` is missing; add `merge`'
      - 'bundle.yaml:3:35: error: a boolean constraint cannot merge by `min`; use `or` or `and`'
      - 'bundle.yaml:4:31: error: a list constraint cannot merge by `or`; use `intersection` or `union`'
      - 'bundle.yaml:5:18: error: `int` is not a known value; did you mean `integer`?'
      - 'bundle.yaml:6:35: error: `avg` is not a known value; use one of `and`, `intersection`, `max`, `min`, `or`, `union`'
      - 'bundle.yaml:6:35: error: a number constraint cannot merge by `avg`; use `min` or `max`'
      - 'bundle.yaml:7:3: error: `Bad-Name` is not valid here; use lower case letters, digits and `_`, a letter first, at most 64'
  - name: a bundle's default that is none, and a version that is long
    files:
      a.yaml: |
        rules:
          - match: { topics: ["*"] }
            decision: allow
      bundle.yaml: |
        default: block
        version: vvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvv
    faults:
      - 'bundle.yaml:1:10: error: `block` is not a known value; use one of `allow`, `allow_with_constraints`, `deny`, `require_approval`'
      - 'bundle.yaml:2:10: error: `vvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvv` is not valid here; use letters, digits, `_`, `.` and `-`, at most 32'
  - name: a class with an unknown mode, an unknown key, a confidence that is a number
    files:
      a.yaml: |
        rules:
          - match: { topics: ["*"] }
            decision: allow
      agents.yaml: |
        agents:
          - { id: a, owner: o, version: "1", key: { kind: hmac }, class: x }
          - { id: b, owner: o, version: "1", key: { kind: hmac }, class: y }
          - { id: c, owner: o, version: "1", key: { kind: hmac }, class: z }
      bundle.yaml: |
        classes:
          x: { mode: watch }
          y: { modes: observe }
          z: { confidence: 0.5 }
    faults:
      - 'bundle.yaml:2:14: error: `watch` is not a known value; use one of `enforce`, `observe`'
      - 'bundle.yaml:3:8: error: unknown key `modes`; did you mean `mode`?'
      - 'bundle.yaml:4:20: error: expected `true` or `false`, found `0.5`; write `true` or `false`'
  - name: a class that no agent has
    files:
      a.yaml: |
        rules:
          - match: { topics: ["*"] }
            decision: allow
      agents.yaml: |
        agents:
          - { id: a, owner: o, version: "1", key: { kind: hmac }, class: batch }
      bundle.yaml: |
        classes:
          bach: { mode: observe }
    faults:
      - 'bundle.yaml:2:3: warning: no agent has the class `bach`; did you mean `batch`?'
  - name: break-glass without a role and without an end
    files:
      a.yaml: |
        rules:
          - match: { topics: ["*"] }
            decision: allow
      bundle.yaml: |
        break_glass: {}
    faults:
      - 'bundle.yaml:1:14: error: `max_sec` is missing; add `max_sec`'
      - 'bundle.yaml:1:14: error: `role` is missing; add `role`'
  - name: break-glass for nobody
    files:
      a.yaml: |
        rules:
          - match: { topics: ["*"] }
            decision: allow
      reviewers.yaml: |
        people:
          - { id: ken, name: Ken, roles: [lead] }
      bundle.yaml: |
        break_glass: { role: leed, max_sec: 60 }
    faults:
      - 'bundle.yaml:1:22: error: nobody in reviewers.yaml has the role `leed`; did you mean `lead`?'
  - name: break-glass for no time
    files:
      a.yaml: |
        rules:
          - match: { topics: ["*"] }
            decision: allow
      reviewers.yaml: |
        people:
          - { id: ken, name: Ken, roles: [lead] }
      bundle.yaml: |
        break_glass: { role: lead, max_sec: 0 }
    faults:
      - 'bundle.yaml:1:37: error: `0` is out of range; write a number above 0'
  - name: a sign-off by nobody, and by more than there are
    files:
      a.yaml: |
        rules:
          - match: { topics: ["*"] }
            decision: allow
      reviewers.yaml: |
        people:
          - { id: ken, name: Ken, roles: [lead] }
      bundle.yaml: |
        sign_off: { people: 2, roles: [lead, boss] }
    faults:
      - 'bundle.yaml:1:1: error: 2 people must sign off, but only 1 can; ask for fewer, or add people in reviewers.yaml'
      - 'bundle.yaml:1:38: error: nobody in reviewers.yaml has the role `boss`; use one of `lead`'
  - name: a sign-off of no people
    files:
      a.yaml: |
        rules:
          - match: { topics: ["*"] }
            decision: allow
      bundle.yaml: |
        sign_off: { people: 0 }
    faults:
      - 'bundle.yaml:1:21: error: `0` is out of range; write a number at least 1'
  - name: a level that agents.yaml gives and nobody wrote
    files:
      ladder.yaml: |
        autonomy_levels:
          level_0: { name: x, rules: [{ match: { topics: ["*"] }, decision: require_approval }] }
          level_2: { name: y, rules: [{ match: { topics: ["*"] }, decision: allow }] }
      agents.yaml: |
        agents:
          - { id: a, owner: o, version: "1", key: { kind: hmac }, initial_level: { level: 1, reason: r, signer: s } }
    faults:
      - 'agents.yaml:2:83: error: the autonomy document defines no `level_1`; use one of `level_0`, `level_2`'
      - 'ladder.yaml:1:1: warning: `level_1` is not defined, so every action of an agent at this level would wait for approval; define it'
  - name: a level in a domain that nobody wrote
    files:
      ladder.yaml: |
        autonomy_levels:
          level_0: { name: x, rules: [{ match: { topics: ["*"] }, decision: require_approval }] }
        domains: { billing: ["job.billing.*"] }
      agents.yaml: |
        agents:
          - id: a
            owner: o
            version: "1"
            key: { kind: hmac }
            initial_level: { level: 0, domains: { billing: 1, biling: 0 }, reason: r, signer: s }
    faults:
      - 'agents.yaml:6:52: error: the autonomy document defines no `level_1`; use one of `level_0`'
      - 'agents.yaml:6:63: error: the autonomy document has no domain `biling`; did you mean `billing`?'
  - name: levels without the one that agents begin at
    files:
      ladder.yaml: |
        autonomy_levels:
          level_1: { name: x, rules: [{ match: { topics: ["*"] }, decision: allow }] }
      agents.yaml: |
        agents:
          - { id: a, owner: o, version: "1", key: { kind: hmac } }
    faults:
      - 'agents.yaml:2:11: error: the autonomy document defines no `level_0`; use one of `level_1`'
      - 'ladder.yaml:1:1: warning: `level_0` is not defined, so every action of an agent at this level would wait for approval; define it'
  - name: levels with wrong names, and one without rules
    files:
      ladder.yaml: |
        autonomy_levels:
          level_01: { name: x, rules: [{ match: { topics: ["*"] }, decision: allow }] }
          level_100: { name: x, rules: [{ match: { topics: ["*"] }, decision: allow }] }
          Level_1: { name: x, rules: [{ match: { topics: ["*"] }, decision: allow }] }
          level_2: { name: x, rules: [] }
          level_3: { name: x }
    faults:
      - 'ladder.yaml:2:3: error: `level_01` is not valid here; use `level_0`, `level_1` and so on'
      - 'ladder.yaml:3:3: error: `level_100` is not valid here; use `level_0`, `level_1` and so on'
      - 'ladder.yaml:4:3: error: `Level_1` is not valid here; use `level_0`, `level_1` and so on'
      - 'ladder.yaml:5:30: error: `rules` is empty; add an entry or remove the key'
      - 'ladder.yaml:6:12: error: `rules` is missing; add `rules`'
  - name: an initial level without reason and signer
    files:
      a.yaml: |
        rules:
          - match: { topics: ["*"] }
            decision: allow
      agents.yaml: |
        agents:
          - { id: a, owner: o, version: "1", key: { kind: hmac }, initial_level: { level: 1 } }
          - { id: b, owner: o, version: "1", key: { kind: hmac }, initial_level: 1 }
    faults:
      - 'agents.yaml:2:74: error: `reason` is missing; add `reason`'
      - 'agents.yaml:2:74: error: `signer` is missing; add `signer`'
      - 'agents.yaml:3:74: error: expected a mapping, found `1`; write a mapping'
  - name: two documents of autonomy
    files:
      one.yaml: |
        autonomy_levels:
          level_0: { name: x, rules: [{ match: { topics: ["*"] }, decision: allow }] }
      two.yaml: |
        autonomy_levels:
          level_0: { name: x, rules: [{ match: { topics: ["*"] }, decision: allow }] }
    faults:
      - 'two.yaml:1:1: error: `two.yaml` and `one.yaml` are the same kind of document; keep one'
  - name: paths in actions.yaml
    files:
      a.yaml: |
        rules:
          - match: { topics: ["*"] }
            decision: allow
      actions.yaml: |
        actions:
          - topics: ["job.*"]
            facts:
              one: "a..b"
              two: "lines[*].price"
              three: "lines[-1]"
              four: "#.lines"
              five: ""
              six: "a b"
              seven: "$"
              eight: 8
              Nine: a
            retry_identity: []
            target: "a."
    faults:
      - 'actions.yaml:4:12: error: `a..b` is not a valid path; write keys joined by dots, like `order.lines[0].price`; `#` at the end counts the entries'
      - 'actions.yaml:5:12: error: a path with `[*]` needs `of_many`, and `of_many` needs a path with `[*]`; write both, or neither'
      - 'actions.yaml:6:14: error: `lines[-1]` is not a valid path; write keys joined by dots, like `order.lines[0].price`; `#` at the end counts the entries'
      - 'actions.yaml:7:13: error: `#.lines` is not a valid path; write keys joined by dots, like `order.lines[0].price`; `#` at the end counts the entries'
      - 'actions.yaml:8:13: error: a path has 1 to 200 characters; write keys joined by dots, like `order.total`'
      - 'actions.yaml:9:12: error: `a b` is not a valid path; write keys joined by dots, like `order.lines[0].price`; `#` at the end counts the entries'
      - 'actions.yaml:10:14: error: `$` is not a valid path; write keys joined by dots, like `order.lines[0].price`; `#` at the end counts the entries'
      - 'actions.yaml:11:14: error: expected text, found `8`; write text, in quotes'
      - 'actions.yaml:12:7: error: `Nine` is not valid here; use lower case letters, digits and `_`, a letter first, at most 64'
      - 'actions.yaml:13:21: error: `retry_identity` is empty; add an entry or remove the key'
      - 'actions.yaml:14:13: error: `a.` is not a valid path; write keys joined by dots, like `order.lines[0].price`; `#` at the end counts the entries'
  - name: titles that are not valid
    files:
      a.yaml: |
        rules: [{ id: all, match: { topics: ["*"] }, decision: allow }]
      actions.yaml: |
        actions:
          - { topics: [a], title: "Pay {amount" }
          - { topics: [a], title: "Pay {amount:>9999}" }
          - { topics: [a], title: "{text}" }
          - { topics: [a], title: "Mail {to[*]}" }
          - { topics: [a], title: "Pay {}" }
          - { topics: [a], title: "Pay\nnow" }
          - { topics: [a], title: "Do {a}{b}{c}{d}{e}{f}{g}" }
          - { topics: [a], stakes: [region] }
    faults:
      - 'actions.yaml:2:27: error: the title has a brace that is not around a path; write each value like `{order.id}`'
      - 'actions.yaml:3:27: error: `{amount:>9999}` has a format, and titles have none; write only the path, like `{order.total}`'
      - 'actions.yaml:4:27: error: the title has no words of its own; say what the job does, like `Refund order {order.id}`'
      - 'actions.yaml:5:27: error: `to[*]` finds many values; name one entry, like `{to[0]}`, or count them, like `{to.#}`'
      - 'actions.yaml:6:27: error: a path has 1 to 200 characters; write keys joined by dots, like `order.total`'
      - 'actions.yaml:7:27: error: the title has a line break or an invisible character; write one line of plain text'
      - 'actions.yaml:8:27: error: the title has more than 6 values; keep those that tell jobs apart'
      - 'actions.yaml:9:5: error: `stakes` are shown with a title, and this entry has none; add `title`'
  - name: a fact that is read from the first entry of a list only
    files:
      a.yaml: |
        rules:
          - match: { topics: ["job.*"], amount_above: 5 }
            decision: deny
      actions.yaml: |
        actions:
          - topics: ["job.*"]
            facts: { amount: "refunds[0].amount" }
    faults:
      - 'actions.yaml:3:22: warning: `refunds[0].amount` reads one entry of a list, so no rule sees what an agent puts into the others; write `{ path: "refunds[*].amount", of_many: sum }`, or `max`'
  - name: a retry identity that is one text, and a schema that is none
    files:
      a.yaml: |
        rules:
          - match: { topics: ["*"] }
            decision: allow
      actions.yaml: |
        actions:
          - topics: ["job.*"]
            retry_identity: order.id
            payload_schema: { type: 7 }
    faults:
      - 'actions.yaml:3:21: error: expected a list, found the text `order.id`; write `["order.id"]`'
      - 'actions.yaml:4:23: error: `7` is not a valid value for `type`; write one or more of `array`, `boolean`, `integer`, `null`, `number`, `object`, `string`'
  - name: an action's topic with a wrong wildcard
    files:
      a.yaml: |
        rules:
          - match: { topics: ["*"] }
            decision: allow
      actions.yaml: |
        actions:
          - topics: ["job.?"]
    faults:
      - 'actions.yaml:2:14: error: `?` is not allowed in a pattern; `*` is the only wildcard; list several patterns instead'
  - name: a fact that shadows a computed one
    files:
      a.yaml: |
        rules:
          - match: { topics: ["*"] }
            decision: allow
      actions.yaml: |
        actions:
          - topics: ["job.*"]
            facts: { retry_count: tries, anomaly_score: odd, confidence: sure, first_time_action: first, count_1h: n, amount_usd_24h: sum }
    faults:
      - 'actions.yaml:3:14: error: the gate computes `retry_count`, so a payload cannot set it; choose another name'
      - 'actions.yaml:3:34: error: the gate computes `anomaly_score`, so a payload cannot set it; choose another name'
      - 'actions.yaml:3:54: error: agents report `confidence` with the job, so it is not read from the payload; choose another name'
      - 'actions.yaml:3:72: error: the gate computes `first_time_action`, so a payload cannot set it; choose another name'
      - 'actions.yaml:3:98: error: `count_1h` is the name of a time window, which the gate computes; choose another name'
      - 'actions.yaml:3:111: error: `amount_usd_24h` is the name of a time window, which the gate computes; choose another name'
  - name: a threshold that is no number, and one that is null
    files:
      a.yaml: |
        rules:
          - match: { amount_usd_above: "$100" }
            decision: deny
          - match: { amount_usd_above: }
            decision: deny
          - match: { amount_usd_above: [1] }
            decision: deny
    faults:
      - 'a.yaml:2:32: error: `amount_usd_above` compares with a number; write a number'
      - 'a.yaml:4:32: error: `amount_usd_above` compares with a number; write a number'
      - 'a.yaml:6:32: error: `amount_usd_above` compares with a number; write a number'
  - name: facts that are asked for in the other way
    files:
      a.yaml: |
        rules:
          - match: { first_time_action_above: 1 }
            decision: deny
          - match: { confidence: 0.5 }
            decision: deny
          - match: { anomaly_score: true }
            decision: deny
    faults:
      - 'a.yaml:2:14: error: `first_time_action` is true or false, not a number; write `first_time_action: true`'
      - 'a.yaml:4:14: error: `confidence` is compared as a number; write `confidence_above` or `confidence_below`, and a number'
      - 'a.yaml:6:14: error: `anomaly_score` is a number; write `anomaly_score_above` or `anomaly_score_below`'
  - name: a band whose ends meet
    files:
      a.yaml: |
        rules:
          - match: { amount_usd_above: 5, amount_usd_below: 5 }
            decision: deny
    faults:
      - 'a.yaml:2:32: error: no value of `amount_usd` is above `5` and below `5`; change the thresholds'
  - name: off for false, yes for true
    files:
      bundle.yaml: |
        classes:
          x: { confidence: off }
      a.yaml: |
        rules:
          - match: { first_time_action: yes }
            decision: deny
    faults:
      - 'a.yaml:2:33: error: `yes` means true to some YAML readers and text to others; write `true`, or `"yes"` for the text'
      - 'bundle.yaml:2:20: error: `off` means false to some YAML readers and text to others; write `false`, or `"off"` for the text'
  - name: a tag that makes a Python name
    files:
      a.yaml: |
        rules:
          - match: { topics: [!!python/name:os.system ""] }
            decision: deny
    faults:
      - 'a.yaml:2:23: error: the tag `!!python/name:os.system` is not allowed; remove it, and put text in quotes'
  - name: a tag of one's own
    files:
      a.yaml: |
        rules: !include other.yaml
    faults:
      - 'a.yaml:1:8: error: the tag `!include` is not allowed; remove it, and put text in quotes'
  - name: an alias that nobody made
    files:
      a.yaml: |
        rules:
          - match: *shared
            decision: deny
    faults:
      - 'a.yaml:2:12: error: the alias `*shared` refers to itself or to nothing; write the value here'
  - name: a file with another ending
    files:
      a.yaml: |
        rules:
          - match: { topics: ["*"] }
            decision: allow
      b.txt: |
        rules:
          - match: { topics: ["*"] }
            decision: allow
    faults:
      - 'b.txt: error: `b.txt` is not a .yaml, .yml or .json file name; name it like `safety-policy.yaml`'
  - name: a queue that somebody else's file names
    files:
      a.yaml: |
        rules:
          - match: { topics: ["*"] }
            decision: allow
      reviewers.yaml: |
        people:
          - { id: ken, name: Ken }
          - { id: ken, name: Kenny }
        queue:
          ops: { members: [ken] }
    faults:
      - 'reviewers.yaml:3:11: error: the id `ken` is used twice; remove one of them'
      - 'reviewers.yaml:4:1: error: unknown key `queue`; did you mean `queues`?'
  - name: a contract that is none
    files:
      a.yaml: |
        rules:
          - match: { topics: ["*"] }
            decision: allow
      contract.json: |
        {"approval_queue_policy": {"target_median_wait_sec": 0, "max_open_requests_per_reviewer": 1.5}, "evidence_contract": {}}
    faults:
      - 'contract.json:1:54: error: `0` is out of range; write a number above 0'
      - 'contract.json:1:91: error: expected a whole number, found `1.5`; write a whole number'
      - 'contract.json:1:118: error: `required_fields` is missing; add `required_fields`'
  - name: an audit that is none
    files:
      audit.yaml: |
        audit:
          sampling: { rate: 10, strategy: random, weights: { risk_tags: { prod: 0 } } }
          mandatory:
            - match: {}
    faults:
      - 'audit.yaml:2:21: error: `10` is out of range; write a number at most 1'
      - 'audit.yaml:2:35: error: `random` is not a known value; use one of `stratified`, `uniform`'
      - 'audit.yaml:2:73: error: `0` is out of range; write a number above 0'
      - 'audit.yaml:4:14: error: an empty match matches nothing; write `topics: ["*"]` to match everything'
  - name: rules in a file that has a name of its own
    files:
      agents.yaml: |
        rules:
          - match: { topics: ["*"] }
            decision: allow
      bundle.yaml: |
        rules:
          - match: { topics: ["*"] }
            decision: allow
    faults:
      - 'agents.yaml:1:1: error: `agents` is missing; add `agents`'
      - 'agents.yaml:1:1: error: unknown key `rules`; use one of `agents`, `oidc`, `version`'
      - 'bundle.yaml:1:1: error: unknown key `rules`; use one of `between`, `break_glass`, `chat_tier_max`, `classes`, `constraint_types`, `contacts`, `default`, `default_constraints`, `front_ends`, `mode`, `permits`, `sign_off`, ...'
  - name: dates and signs that some readers take for something else
    files:
      a.yaml: |
        version: 2026-01-01
        rules:
          - match: { topics: [=] }
            decision: deny
    faults:
      - 'a.yaml:1:10: error: `2026-01-01` is text to some YAML readers and not to others; put it in quotes'
      - 'a.yaml:3:23: error: `=` is text to some YAML readers and not to others; put it in quotes'
  - name: comparisons in other words, and windows that are none
    files:
      a.yaml: |
        rules:
          - { match: { amount_usd_gt: 5 }, decision: deny }
          - { match: { amount_usd: ">5" }, decision: deny }
          - { match: { amount_usd_24h: 5 }, decision: deny }
          - { match: { amount_usd_24_above: 5 }, decision: deny }
          - { match: { amount_usd_400d_above: 5 }, decision: deny }
          - { match: { count_above: 5 }, decision: deny }
    faults:
      - 'a.yaml:2:16: error: unknown key `amount_usd_gt`; write `amount_usd_above` or `amount_usd_below`, which leave out the value itself'
      - 'a.yaml:3:16: error: `amount_usd` is compared as a number; write `amount_usd_above` or `amount_usd_below`, and a number'
      - 'a.yaml:4:16: error: `amount_usd_24h` is compared as a number; write `amount_usd_24h_above` or `amount_usd_24h_below`, and a number'
      - 'a.yaml:5:16: error: unknown fact `amount_usd_24`; write minutes, hours or days, like `amount_usd_24h`'
      - 'a.yaml:6:16: error: unknown fact `amount_usd_400d`; use a shorter window: at most a year, `366d`'
      - 'a.yaml:7:16: error: unknown fact `count`; add a time window, like `count_1h_above`'
  - name: what an agent says of itself makes something easier
    files:
      a.yaml: |
        rules:
          - { match: { topics: ["*"], confidence_above: 0.9 }, decision: allow }
          - { match: { risk_tags: [routine] }, decision: allow }
          - { match: { risk_tags: [egress] }, decision: allow_with_constraints }
    faults:
      - 'a.yaml:2:31: warning: agents report their own confidence, so an agent can use this rule to avoid a stricter one; ask for approval instead: put `confidence_below` in a `require_approval` rule before this one'
      - 'a.yaml:3:16: warning: agents can add tags themselves, so an agent can make this `risk_tags` match; use `topics` and `risk_tags_only`'
  - name: 'output policy: keys and words that are none'
    files:
      output-policy.yaml: |
        rule: []
        rules:
          - match: { topic: ["*"], audience: [customers] }
            removes: [a]
            detect: { ssn: mask }
            limits: { bytes_max: 0, depth_max: 65, types: [list] }
        default: {}
    faults:
      - 'output-policy.yaml:1:1: error: unknown key `rule`; did you mean `rules`?'
      - 'output-policy.yaml:3:14: error: unknown key `topic`; did you mean `topics`?'
      - 'output-policy.yaml:3:39: error: `customers` is not a known value; did you mean `customer`?'
      - 'output-policy.yaml:4:5: error: unknown key `removes`; did you mean `remove`?'
      - 'output-policy.yaml:5:20: error: `mask` is not a known value; use one of `allow`, `quarantine`, `redact`, `remove`'
      - 'output-policy.yaml:6:26: error: `0` is out of range; write a number at least 1'
      - 'output-policy.yaml:6:40: error: `65` is out of range; write a number at most 64'
      - 'output-policy.yaml:6:52: error: `list` is not a known value; use one of `array`, `boolean`, `null`, `number`, `object`, `string`'
  - name: 'output policy: classes that nothing is of'
    files:
      output-policy.yaml: |
        rules:
          - match: { topics: ["*"] }
            detect: { creditcard: redact, e_mail: redact, staff: allow, rival: allow }
        detectors:
          - { id: staff-number, class: staff, pattern: "EMP-[0-9]{6}" }
        phrases: { rival: [acme corp] }
    faults:
      - 'output-policy.yaml:3:15: error: there is no class `creditcard`; did you mean `credential`?'
      - 'output-policy.yaml:3:35: error: there is no class `e_mail`; did you mean `email`?'
  - name: 'output policy: rules that stand twice or are never reached'
    files:
      output-policy.yaml: |
        rules:
          - { id: pay, match: { topics: ["job.pay.*"] } }
          - { id: pay, match: { topics: ["job.x"], audience: [internal] } }
          - { id: bill, match: { topics: ["job.pay.bill"], audience: [agent] } }
          - { id: inside, match: { audience: [internal] } }
          - { id: outside, match: { audience: [customer, agent] } }
          - match: { topics: ["job.late.*"] }
          - { id: default, match: {} }
    faults:
      - 'output-policy.yaml:3:11: error: the rule id `pay` is used twice; give each rule its own id'
      - 'output-policy.yaml:4:11: error: rule `bill` is never used: `pay` in line 2 matches everything that it matches; move it up or remove it'
      - 'output-policy.yaml:7:5: error: rule `rules/5` is never used: `inside` in line 5 and others match everything that it matches; move it up or remove it'
      - 'output-policy.yaml:8:11: error: the rule id `default` is reserved; give each rule its own id'
      - 'output-policy.yaml:8:27: error: an empty match matches nothing; write `topics: ["*"]` to match everything'
  - name: 'output policy: a rule that is reached for one of its audiences'
    files:
      output-policy.yaml: |
        rules:
          - { id: inside, match: { audience: [internal] } }
          - { id: rest, match: { topics: ["*"], audience: [internal, agent] } }
    faults:
      - 'output-policy.yaml:1:1: warning: outputs that match no rule are quarantined, for `customer`; add `default` to change this'
  - name: 'output policy: names and paths of what is removed'
    files:
      output-policy.yaml: |
        rules:
          - match: { topics: ["*"] }
            remove: ["a b", "a..b", "lines[0].cost", "_", notes, Notes, "$.x", x, "$"]
    faults:
      - 'output-policy.yaml:3:14: error: `a b` is not a name or a path; write a name like `internal_notes`, or a path of keys like `$.cost` or `order.lines.cost`'
      - 'output-policy.yaml:3:21: error: `a..b` is not a name or a path; write a name like `internal_notes`, or a path of keys like `$.cost` or `order.lines.cost`'
      - 'output-policy.yaml:3:29: error: `lines[0].cost` is not a name or a path; write a name like `internal_notes`, or a path of keys like `$.cost` or `order.lines.cost`'
      - 'output-policy.yaml:3:46: error: `_` is not a name or a path; write a name like `internal_notes`, or a path of keys like `$.cost` or `order.lines.cost`'
      - 'output-policy.yaml:3:58: warning: `Notes` is already removed as `notes`; remove one of them'
      - 'output-policy.yaml:3:75: error: `$` is not a name or a path; write a name like `internal_notes`, or a path of keys like `$.cost` or `order.lines.cost`'
  - name: 'output policy: reasons for nothing'
    files:
      output-policy.yaml: |
        rules:
          - match: { topics: ["*"] }
            remove: [internal_notes]
        reasons: { internal_note: Ours, ssn: A number, promised: Words }
    faults:
      - 'output-policy.yaml:4:12: error: `internal_note` is not a class, and no rule removes it; did you mean `internal_notes`?'
      - 'output-policy.yaml:4:48: error: `promised` is not a class, and no rule removes it; did you mean `promise`?'
  - name: 'output policy: detectors'
    files:
      output-policy.yaml: |
        default: {}
        detectors:
          - { id: a, class: x, pattern: "(" }
          - { id: b, class: x, pattern: "a*" }
          - { id: c, class: x }
          - { id: d, class: x, pattern: abc, keyword: [abc] }
          - { id: e, class: x, pattern: abc, validator: crad }
          - { id: f, class: X, pattern: abc }
          - { id: phrases-x, class: x, pattern: abc }
          - { id: g, class: x, pattern: abc }
          - { id: g, class: x, pattern: abd }
    faults:
      - 'output-policy.yaml:3:33: error: the pattern `(` is not valid RE2: missing ): (; see https://github.com/google/re2/wiki/Syntax'
      - 'output-policy.yaml:4:33: error: the pattern `a*` matches empty text; make a part of it required'
      - 'output-policy.yaml:5:5: error: `pattern` is missing; add `pattern`'
      - 'output-policy.yaml:6:38: error: unknown key `keyword`; did you mean `keywords`?'
      - 'output-policy.yaml:7:49: error: there is no validator `crad`; did you mean `card`?'
      - 'output-policy.yaml:8:21: error: `X` is not valid here; use lower case letters, digits and `_`, at most 64'
      - 'output-policy.yaml:9:11: error: `phrases-x` begins with a reserved prefix; choose another id'
      - 'output-policy.yaml:11:11: error: the id `g` is taken; choose another id'
  - name: 'output policy: phrases'
    files:
      output-policy.yaml: |
        default: {}
        phrases:
          ssn: [my number]
          promise: ["...", you have my word, You  have my WORD, x]
          rival: []
    faults:
      - 'output-policy.yaml:3:3: error: `ssn` is a data class, not a phrase class; choose another name, or write a detector'
      - 'output-policy.yaml:4:13: error: `...` is not a phrase; write at least two letters'
      - 'output-policy.yaml:4:38: warning: the phrase `You  have my WORD` is listed twice; remove one of them'
      - 'output-policy.yaml:4:57: error: `x` is not a phrase; write at least two letters'
      - 'output-policy.yaml:5:10: error: `rival` is empty; add an entry or remove the key'
  - name: 'output policy: tenants'
    files:
      output-policy.yaml: |
        default: { detect: { foreign_tenant: quarantine } }
        tenants:
          keys: [tenant.id]
          patterns: ["tenant-[a-z]+"]
          identifiers: { acme: ["ACM-(", "x?"] }
    faults:
      - 'output-policy.yaml:3:10: error: `tenant.id` is not a valid key name; write one like `tenant_id`'
      - 'output-policy.yaml:4:14: error: the pattern `tenant-[a-z]+` has no group; put the part to compare in `(` and `)`'
      - 'output-policy.yaml:5:25: error: the pattern `ACM-(` is not valid RE2: missing ): ACM-(; see https://github.com/google/re2/wiki/Syntax'
      - 'output-policy.yaml:5:34: error: the pattern `x?` matches empty text; make a part of it required'
  - name: 'output policy: nobody says how other tenants are recognised'
    files:
      output-policy.yaml: |
        default: { detect: { foreign_tenant: quarantine } }
    faults:
      - 'output-policy.yaml:1:22: warning: the policy does not say how to recognise other tenants, so none is found; add `tenants`'
  - name: 'output policy: nothing in it'
    files:
      output-policy.yaml: |
        version: v1
    faults:
      - 'output-policy.yaml:1:1: warning: outputs that match no rule are quarantined, for `agent`, `customer`, `internal`; add `default` to change this'
  - name: 'output policy: keys of another kind of document'
    files:
      output-policy.yaml: |
        rules:
          - id: a
            match: { topics: ["*"], risk_tags: [prod] }
            decision: allow
    faults:
      - 'output-policy.yaml:3:29: error: unknown key `risk_tags`; use one of `audience`, `topics`'
      - 'output-policy.yaml:4:5: error: unknown key `decision`; use one of `detect`, `id`, `limits`, `match`, `quarantine`, `quarantine_types`, `remove`'
  - name: triggers of a demotion
    files:
      levels.yaml: |
        autonomy_levels:
          level_0: { name: watched, rules: [ { match: { topics: ["*"] }, decision: deny } ] }
        demotion_triggers:
          - policy_violaton
          - { trigger: safety_incident, levels_down: 2 }
          - { error_rate_above: 0.1, drift: { usual_error_rate: 0.01, feared_error_rate: 0.05 } }
          - { drift: { usual_error_rate: 0.01, feared_error_rate: 2 } }
    faults:
      - 'levels.yaml:4:5: error: `policy_violaton` is not a known value; did you mean `policy_violation`?'
      - 'levels.yaml:5:5: error: `levels_down` cannot be used with `trigger`; use `to_level`'
      - 'levels.yaml:6:5: error: a trigger must have exactly one condition, found 2; use one of `trigger`, `error_rate_above` and `drift`'
      - 'levels.yaml:7:59: error: `2` is out of range; write a number below 1'
  - name: hours that no rule can use
    files:
      bundle.yaml: |
        between:
          night: { zone: Europe/Berlni, from: "22:00", until: "06:00" }
          count: { from: "22:00", until: "06:00" }
          amount_usd: { from: "22:00", until: "06:00" }
          heat: { from: "22:00", until: "06:00" }
      actions.yaml: |
        actions:
          - { topics: ["*"], facts: { heat: heat } }
      a.yaml: |
        rules:
          - { match: { topics: ["*"], nigth: true }, decision: deny }
          - { match: { topics: ["*"], night_above: 3 }, decision: deny }
          - { match: { topics: ["*"], night: 3 }, decision: deny }
    faults:
      - 'a.yaml:2:31: warning: nothing declares the fact `nigth`, so the rule never matches; did you mean `night`?'
      - 'a.yaml:3:31: error: `night` is true or false; write `night: true`'
      - 'a.yaml:4:31: error: `night` is true or false; write `night: true`'
      - 'bundle.yaml:2:18: error: there is no time zone `Europe/Berlni`, so nobody can tell whether `night` is true; write a name like `Europe/Berlin`'
      - 'bundle.yaml:3:3: error: `count` has another meaning in a match; choose another name'
      - 'bundle.yaml:4:3: error: `amount_usd` is a built-in fact; choose another name'
      - 'bundle.yaml:5:3: error: actions.yaml declares `heat`, too; choose another name'
