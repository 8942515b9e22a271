# A team, or a test system. See docs/kubernetes/sizing.md.
replicas: 3
resources:
  requests:
    cpu: 250m
    memory: 512Mi
  limits:
    memory: 512Mi
storage:
  size: 10Gi
