# WebSocket through an Ingress and QUIC through a load balancer, with your own certificate and keys.
apiVersion: chat.dev/v1alpha1
kind: ChatCluster
metadata:
  name: chat-web
spec:
  listeners:
    service:
      type: LoadBalancer
      mode: Split
    ingress:
      host: chat.example.com
      tlsSecretName: chat-example-com
  tls:
    mode: Secret
    secretName: chat-example-com
  auth:
    jwks:
      secretRef: {name: token-keys, key: jwks.json}
  settings:
    edge:
      # The network of the ingress controller's pods, which is exempt from per-address limits.
      trusted_proxies: [10.244.0.0/16]
