people:
  - { id: ken, name: Ken }
  - { id: rosa, name: Rosa }
