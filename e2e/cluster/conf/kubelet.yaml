apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
failCgroupV1: false
cgroupDriver: cgroupfs
cgroupRoot: /@CGROUP@/@NAME@
enforceNodeAllocatable: [none]
failSwapOn: false
# Lowering the score or raising the hard limit needs CAP_SYS_RESOURCE.
oomScoreAdj: 0
maxOpenFiles: @NOFILE@
containerRuntimeEndpoint: unix://@DIR@/containerd.sock
# Pods do not inherit the resolver of the host.
resolvConf: ""
clusterDNS: [@NET@.1]
clusterDomain: cluster.local
authentication:
  anonymous: {enabled: false}
  webhook: {enabled: true}
  x509: {clientCAFile: @RUN@/pki/ca.crt}
authorization: {mode: Webhook}
tlsCertFile: @RUN@/pki/@NAME@.crt
tlsPrivateKeyFile: @RUN@/pki/@NAME@.key
# The default is below /usr, which the node shares with the host.
volumePluginDir: /var/lib/kubelet/volumeplugins
evictionHard: {memory.available: 100Mi, nodefs.available: 1Gi, nodefs.inodesFree: 1%, imagefs.available: 1Gi}
# No registry is reachable, so an image that was garbage-collected could not be pulled again.
imageGCHighThresholdPercent: 100
imageGCLowThresholdPercent: 99
imageMinimumGCAge: 24h
nodeStatusUpdateFrequency: 5s
nodeLeaseDurationSeconds: 12
# A changed Secret reaches a mounted volume within this time.
syncFrequency: 10s
registryPullQPS: 0
