people:
  - { id: me, name: "Me" }
  - { id: its-owner, name: "The owner of the agent" }
