people:
  - { id: me, name: "Me", roles: [lead] }
  - { id: its-owner, name: "Its Owner" }
read_all_roles: [lead]  # you also see the jobs that needed no approval
