apiVersion: v2
name: chat-operator
description: The Kubernetes operator that runs chatd clusters from ChatCluster resources.
type: application
version: 0.1.7
appVersion: "0.1.7"
kubeVersion: ">=1.33.0-0"
keywords:
  - chat
  - messaging
  - operator
  - raft
annotations:
  artifacthub.io/category: streaming-messaging
  artifacthub.io/license: Apache-2.0
  artifacthub.io/operator: "true"
  artifacthub.io/operatorCapabilities: Seamless Upgrades
  artifacthub.io/crds: |
    - kind: ChatCluster
      version: v1alpha1
      name: chatclusters.chat.dev
      displayName: Chat cluster
      description: A replicated chatd cluster with its Services, certificates and volumes.
    - kind: ChatBackup
      version: v1alpha1
      name: chatbackups.chat.dev
      displayName: Chat backup
      description: One backup of a chat cluster.
  artifacthub.io/crdsExamples: |
    - apiVersion: chat.dev/v1alpha1
      kind: ChatCluster
      metadata:
        name: chat
      spec:
        replicas: 3
