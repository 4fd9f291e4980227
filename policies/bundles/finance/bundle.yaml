version: v1
default: require_approval

# Constraint types of our own. `merge` says which value applies when two layers have one: the stricter.
constraint_types:
  settle_after_sec: { type: integer, merge: max }         # pay out no earlier than this; the longer wait is stricter
  allowed_currencies: { type: list, merge: intersection }
  second_ledger_entry: { type: boolean, merge: or }

# These files decide about money, so two more people must agree to a change.
sign_off:
  people: 2
  roles: [treasurer, controller]

break_glass:
  role: treasurer
  max_sec: 900
