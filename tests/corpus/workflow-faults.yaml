# Workflows that are refused, or warned of: the steps as they stand from line 4 on (name, trigger and `steps:` are above them),
# and every fault: line, severity, message; what to do.
cases:
  - name: a circle
    steps: |2
        a: { type: wait, wait_sec: 1, depends_on: [c] }
        b: { type: wait, wait_sec: 1, depends_on: [a] }
        c: { type: wait, wait_sec: 1, depends_on: [b] }
    faults:
      - '4: error: steps wait for each other: `a` -> `c` -> `b` -> `a`; remove one of these dependencies'
  - name: a step that waits for itself
    steps: |2
        a: { type: wait, wait_sec: 1, next: a }
    faults:
      - '4: error: steps wait for each other: `a` -> `a`; remove one of these dependencies'
  - name: a step within a parallel one that waits for what waits for that
    steps: |2
        both: { type: parallel, steps: [x, y] }
        x: { type: wait, wait_sec: 1, depends_on: [after] }
        y: { type: wait, wait_sec: 1 }
        after: { type: wait, wait_sec: 1, depends_on: [both] }
    faults:
      - '4: error: steps wait for each other: `both` -> `x` -> `after` -> `both`; remove one of these dependencies'
  - name: an approval that has control and waits for the other branch
    steps: |2
        c: { type: condition, branches: { x: { when: trigger.a, next: ask }, y: { next: pay } } }
        ask: { type: approval, reason: r, depends_on: [pay] }
        pay: { type: action, topic: t }
    faults:
      - '4: error: steps wait for each other: `c` -> `ask` -> `pay` -> `c`; remove one of these dependencies'
  - name: two approvals of one condition, of which one waits for the other
    steps: |2
        c: { type: condition, branches: { x: { when: trigger.a, next: ask }, y: { next: lead } } }
        ask: { type: approval, reason: r, depends_on: [lead, note] }
        lead: { type: approval, reason: r }
        note: { type: action, topic: t }
    faults:
      - '4: error: steps wait for each other: `c` -> `ask` -> `lead` -> `c`; remove one of these dependencies'
  - name: unknown steps
    steps: |2
        score: { type: wait, wait_sec: 1, next: scroe }
        b: { type: parallel, steps: [scor] }
        c: { type: compensate, topic: t, undoes: x }
    faults:
      - '4: error: there is no step `scroe`; did you mean `score`?'
      - '5: error: there is no step `scor`; did you mean `score`?'
      - '6: error: there is no step `x`; remove it'
  - name: a step that no choice of branches reaches
    steps: |2
        c:
          type: condition
          branches:
            most: { when: trigger.a > 1, next: x }
            rest: { next: y }
        x: { type: wait, wait_sec: 1 }
        y: { type: wait, wait_sec: 1, depends_on: [x] }
    faults:
      - '10: error: `y` can never be reached; lead a branch or `next` to it, or change its `depends_on`'
  - name: branches that leave something out, overlap, never hold
    steps: |2
        a: { type: action, topic: t }
        c:
          type: condition
          depends_on: [a]
          branches:
            x: { when: result.n < 3, next: ask }
            y: { when: result.n > 3, next: ask }
            z: { when: result.n > 5, next: ask }
            w: { when: result.n > 5 AND result.n < 2, next: ask }
        ask: { type: approval, reason: r }
    faults:
      - '8: error: no branch matches when `result.n` is 3; change a `when`, or add a branch without `when` as the default'
      - '11: error: `y` and `z` both match when `result.n` is 6; change one `when` so that only one branch matches'
      - '12: error: `w` can never be taken; change its `when`, or remove the branch'
  - name: two branches without `when`
    steps: |2
        c: { type: condition, branches: { x: { next: ask }, y: { next: ask } } }
        ask: { type: approval, reason: r }
    faults:
      - '4: error: `x` has no `when` either, and only one branch can be the default; add a `when`'
  - name: an unknown key, and one of another type
    steps: |2
        a: { type: action, topic: t, retries: 3, reason: r }
    faults:
      - '4: error: unknown key `retries`; did you mean `retry`?'
      - '4: error: an action has no key `reason`; remove it; an action has `depends_on`, `next`, `timeout_sec`, `on_timeout`, `topic`, `risk_tags`, `constraints`, `input`, `confidence`, `retry`, `output`, `allow_direct`'
  - name: what each type needs
    steps: |2
        a: { type: action }
        b: { type: condition }
        c: { type: parallel }
        d: { type: wait }
        e: { type: subworkflow }
        f: { type: compensate, topic: t }
    faults:
      - '4: error: an action needs `topic`; add `topic`'
      - '5: error: a condition needs `branches`; add `branches`'
      - '6: error: a parallel needs `steps`; add `steps`'
      - '7: error: a wait needs `wait_sec`; add `wait_sec`'
      - '8: error: a subworkflow needs `workflow`; add `workflow`'
      - '9: error: a compensate needs `undoes`; add `undoes`'
  - name: an expression that does not parse
    steps: |2
        a:
          type: action
          topic: t
          input:
            x: trigger.n = 3
    faults:
      - '8: error: `=` is not an operator, in column 11 of the expression; write `==`'
  - name: a result that could be one of several, or is none
    steps: |2
        a: { type: action, topic: t, input: { x: result.n } }
        b: { type: action, topic: t }
        w: { type: wait, wait_sec: 1, depends_on: [a, b] }
        c: { type: action, topic: t, depends_on: [w], confidence: result.sure }
    faults:
      - '4: error: there is no `result`: no step comes before `a`; use `trigger` for the data that started the run, or add `depends_on`'
      - '7: error: `result` could mean the result of 2 steps; write `steps.a.result` or `steps.b.result`'
  - name: a step that need not be over by then
    steps: |2
        a: { type: action, topic: t }
        b: { type: action, topic: t, input: { x: steps.a.result.n, y: steps.bb.result, z: steps.a.n } }
    faults:
      - '5: error: `a` may not have finished when `b` starts; add `a` to `depends_on` of `b`, or use another step'
      - '5: error: there is no step `bb`; did you mean `b`?'
      - '5: error: only the `result` of a step can be used, not `steps.a.n`; write `steps.a.result.n`'
  - name: an approval after which two steps could follow
    steps: |2
        c: { type: condition, branches: { x: { when: trigger.a, next: p }, y: { next: q }, z: { when: not trigger.a, next: ask } } }
        ask: { type: approval, reason: r }
        p: { type: wait, wait_sec: 1, depends_on: [c] }
        q: { type: wait, wait_sec: 1, depends_on: [c] }
    faults:
      - '5: error: after `ask` is approved, `p` and `q` could follow, but only one step may; give `ask` a `next`'
  - name: an approval after which nothing follows
    steps: |2
        c: { type: condition, branches: { x: { when: trigger.a, next: p }, y: { next: ask } } }
        ask: { type: approval, reason: r }
        p: { type: wait, wait_sec: 1 }
    faults:
      - '5: warning: no step follows after `ask` is approved; give it a `next`, or add a step that depends on `c`'
  - name: two approvals of which the action waits for one
    steps: |2
        c: { type: condition, branches: { x: { when: trigger.a, next: p }, y: { next: first } } }
        first: { type: approval, reason: r }
        second: { type: approval, reason: r, depends_on: [first] }
        p: { type: wait, wait_sec: 1, depends_on: [c] }
    faults:
      - '6: warning: `p` does not wait for `second`: it starts as soon as `first` is approved; write `next: second` in `first` instead of this `depends_on`'
  - name: two approvals one after the other
    steps: |2
        c: { type: condition, branches: { x: { when: trigger.a, next: second }, y: { next: first } } }
        first: { type: approval, reason: r, next: second }
        second: { type: approval, reason: r }
        p: { type: wait, wait_sec: 1, depends_on: [c] }
    faults: []
  - name: compensations
    steps: |2
        a: { type: action, topic: t }
        w: { type: wait, wait_sec: 1, depends_on: [u] }
        u: { type: compensate, topic: t, undoes: a }
        v: { type: compensate, topic: t, undoes: a }
        x: { type: compensate, topic: t, undoes: w }
    faults:
      - '5: error: `u` starts only after the run has failed or was denied; name another step: no step can wait for a `compensate` step or lead to it'
      - '7: error: `u` already undoes `a`; remove one of them'
      - '8: error: `w` is not an action, so it cannot be undone; use one of `a`'
  - name: parallel steps
    steps: |2
        a: { type: wait, wait_sec: 1 }
        p: { type: parallel, steps: [a, a], wait_for: 3 }
        q: { type: parallel, steps: [a], wait_for: most }
    faults:
      - '5: error: `a` is listed twice; remove one of them'
      - '5: error: there are only 2 steps to wait for; write `all`, or fewer'
      - '6: error: `a` is already part of `p`; remove one of them'
      - '6: error: `most` is not a number of steps; write `all`, `any` or a number'
  - name: a dot in a name, and a limit that never acts
    steps: |2
        a.b: { type: wait, wait_sec: 1 }
        c: { type: action, topic: t, on_timeout: deny }
    faults:
      - '4: error: `a.b` is not valid here; use letters, digits, `_` and `-` between letters or digits, at most 50; a dot leads into a subworkflow'
      - '5: warning: `on_timeout` has no effect without `timeout_sec`; add `timeout_sec`'
