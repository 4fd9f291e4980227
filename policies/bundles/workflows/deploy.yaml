# A release is deployed when its tests have passed and somebody signs it off within four hours.
name: deploy
trigger: release.tagged
steps:
  # Both run at once, and both must pass. The tests of the page sometimes fail for no reason, so they have three
  # attempts.
  tests: { type: parallel, steps: [unit, pages], wait_for: all }
  unit: { type: action, topic: job.unit.test }
  pages: { type: action, topic: job.pages.test, retry: { attempts: 3, backoff_sec: 30 } }

  # Without a sign-off the run ends as `expired` after four hours, and the release must be tagged again.
  sign-off:
    type: approval
    depends_on: [tests]
    reason: "This release goes to production"
    timeout_sec: 14400
    on_timeout: deny

  deploy: { type: action, topic: job.release.deploy, depends_on: [sign-off], input: { version: trigger.version } }

  # A check after ten minutes. If it fails, or finds errors that nobody accepts, `roll-back` undoes `deploy`.
  settle: { type: wait, wait_sec: 600, depends_on: [deploy] }
  health: { type: action, topic: job.release.check, depends_on: [settle], input: { version: trigger.version } }
  healthy:
    type: condition
    depends_on: [health]
    branches:
      well: { when: "result.error_rate < 0.01", next: announce }
      ill: { when: "result.error_rate >= 0.01", next: accept }
  accept:
    type: approval
    reason: "Errors after the release: keep it?"
    timeout_sec: 900
    on_timeout: deny
    allow_same_person: true     # whoever has signed the release off may decide this too
  announce: { type: action, topic: job.mail.send, depends_on: [healthy], input: { version: trigger.version } }

  roll-back: { type: compensate, undoes: deploy, topic: job.release.roll-back, input: { version: trigger.version } }
