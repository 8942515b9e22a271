# Three nodes with a self-signed certificate and a signing key that the operator creates.
apiVersion: chat.dev/v1alpha1
kind: ChatCluster
metadata:
  name: chat
spec:
  replicas: 3
  storage:
    size: 10Gi
