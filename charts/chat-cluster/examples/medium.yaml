# A product that may grow to about ten pods. See docs/kubernetes/sizing.md.
replicas: 3
resources:
  requests:
    cpu: "2"
    memory: 4Gi
  limits:
    memory: 4Gi
storage:
  size: 200Gi
