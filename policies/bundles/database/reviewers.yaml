# The people who decide. `sluicegate reviewers login me` prints a link to the web UI.
people:
  - { id: me, name: "Me", roles: [approver, lead] }  # yours: your names
  - { id: colleague, name: "A Colleague", roles: [approver] }
  - { id: its-owner, name: "Its Owner" }
