# Nodes like those of docs/operations/capacity.md, in three zones. See docs/kubernetes/sizing.md.
replicas: 18
shards:
  count: 1024
resources:
  requests:
    cpu: "8"
    memory: 32Gi
  limits:
    memory: 32Gi
storage:
  size: 4000Gi
topology:
  whenUnsatisfiable: DoNotSchedule
# The volumes are sized for this retention, which deletes older messages for good.
# retention:
#   age: 30d
