people:
  - { id: me, name: "Me" }
  - { id: its-owner, name: "Its Owner" }
