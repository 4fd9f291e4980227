people:
  - { id: me, name: "Me", roles: [approver] }
  - { id: its-owner, name: "Its Owner" }
read_all_roles: [approver]  # you also see the jobs that needed no approval
