# The people who decide. `sluicegate reviewers login me` prints a link to the web UI.
people:
  - { id: me, name: "Me", roles: [approver, lead] }  # yours: your name
  - { id: its-owner, name: "Its Owner" }
read_all_roles: [lead]  # you also see the jobs that needed no approval
