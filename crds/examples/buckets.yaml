# A cluster that stores media files in a bucket and takes a backup every night.
apiVersion: chat.dev/v1alpha1
kind: ChatCluster
metadata:
  name: chat-buckets
spec:
  media:
    bucket:
      url: s3://example-chat/media
      region: eu-west-1
      credentialsSecretRef: {name: s3-keys}
    publicUrl: https://chat.example.com
    maxFileSize: 100Mi
    userQuota: 5Gi
  backup:
    destination:
      url: s3://example-chat/backups
      region: eu-west-1
      credentialsSecretRef: {name: s3-keys}
    schedule: "0 2 * * *"
    retention:
      count: 14
