version: v1
people:
  - { id: mei, name: "Mei Lin", roles: [lead] }
  - { id: ken, name: "Ken Adams" }
  - { id: lea, name: "Lea Novak" }
  - { id: olga, name: "Olga Berg" }    # owns the agents, so she cannot approve their jobs
read_all_roles: [lead]
queues:
  support: { members: [mei, ken] }
  finance: { members: [mei, ken] }
  security: { members: [mei, ken] }
  legal: { members: [mei, lea] }
