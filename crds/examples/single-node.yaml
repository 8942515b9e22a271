# One small node for development. Its data is deleted with the resource.
apiVersion: chat.dev/v1alpha1
kind: ChatCluster
metadata:
  name: chat-dev
spec:
  replicas: 1
  shards:
    count: 8
  storage:
    size: 1Gi
    reclaim:
      onDelete: Delete
  settings:
    logging:
      format: text
