# Records only the write requests of the operator, which the scenario `quiet` counts.
apiVersion: audit.k8s.io/v1
kind: Policy
omitStages: [RequestReceived]
rules:
  - level: Metadata
    userGroups: ["system:serviceaccounts:chat-system"]
    verbs: [create, update, patch, delete, deletecollection]
  - level: None
