apiVersion: v2
name: chat-cluster
description: One chatd cluster, as a ChatCluster resource for chat-operator.
type: application
version: 0.1.7
appVersion: "0.1.7"
kubeVersion: ">=1.33.0-0"
keywords:
  - chat
  - messaging
  - quic
  - websocket
annotations:
  artifacthub.io/category: streaming-messaging
  artifacthub.io/license: Apache-2.0
