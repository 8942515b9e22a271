# Resources that the API server must reject, with at least one case for each CEL rule.
# `before` is created first and then replaced by `spec`. `message` is part of the rejection.
- {name: a long name, metadataName: a-name-that-is-longer-than-forty-characters, spec: {}, message: at most 40}
- {name: a name with a dot, metadataName: chat.example, spec: {}, message: at most 40}
- {name: no nodes, spec: {replicas: 0}, message: replicas must be from 1 to 100}
- {name: two nodes, spec: {replicas: 2}, message: Two replicas tolerate no failure}
- {name: a failover time without a unit, spec: {failover: {replaceAfter: "10"}}, message: failover.replaceAfter must be Never}
- {name: a failover time that is too short, spec: {failover: {replaceAfter: 1s}}, message: failover.replaceAfter must be Never}
- {name: more shard replicas than nodes, spec: {shards: {replicationFactor: 5}}, message: cannot exceed replicas}
- {name: an even replication factor, spec: {shards: {replicationFactor: 2}}, message: "must be 1, 3, 5 or 7"}
- {name: a shard count that no doubling gives, before: {shards: {count: 8}}, spec: {shards: {count: 24}}, message: times a power of two}
- {name: a split into too many shards, before: {shards: {count: 8}}, spec: {shards: {count: 2048}}, message: up to 1024}
- {name: a volume that is too small, spec: {storage: {size: 100Mi}}, message: at least 512Mi}
- {name: a size with a wrong unit, spec: {storage: {size: 10GB}}, message: at least 512Mi}
- {name: a memory limit in millibytes, spec: {resources: {limits: {memory: 512m}}}, message: Write mebibytes as Mi}
- {name: a memory limit in bytes, spec: {resources: {limits: {memory: 512}}}, message: at least 16Mi}
- {name: a retention age without a unit, spec: {retention: {age: "30"}}, message: retention.age must be a duration}
- {name: a retention age in months, spec: {retention: {age: 6m}}, message: retention.age must be a duration}
- {name: a retention size that is too small, spec: {retention: {size: 1Ki}}, message: retention.size must be a quantity}
- name: a changed storage class
  before: {}
  spec: {storage: {storageClassName: fast}}
  message: storageClassName cannot change
- {name: a tag in the repository, spec: {image: {repository: "example.com/chatd:1"}}, message: takes no tag}
- {name: a drain timeout without a unit, spec: {update: {drainTimeout: "30"}}, message: from 1s to 10m}
- {name: a long drain timeout, spec: {update: {drainTimeout: 1h}}, message: from 1s to 10m}
- name: an Ingress with an exposed TCP port
  spec: {listeners: {ingress: {host: chat.example.com}, service: {type: LoadBalancer}}}
  message: must not be exposed
- name: a traffic policy on an internal Service
  spec: {listeners: {service: {externalTrafficPolicy: Local}}}
  message: needs the type LoadBalancer or NodePort
- {name: the mode Secret without a name, spec: {tls: {mode: Secret}}, message: tls.secretName and tls.mode}
- {name: an issuer without its mode, spec: {tls: {issuerRef: {name: ca}}}, message: tls.issuerRef and tls.mode}
- {name: a lifetime in days, spec: {tls: {duration: 90d}}, message: Write days as hours}
- {name: a key set without a source, spec: {auth: {jwks: {}}}, message: Set exactly one of}
- {name: a key set without TLS, spec: {auth: {jwks: {url: "http://example.com/jwks"}}}, message: must start with https}
- name: a CA without a URL
  spec: {auth: {jwks: {secretRef: {name: keys, key: jwks.json}, caSecretRef: {name: ca, key: ca.crt}}}}
  message: remove caSecretRef
- {name: a push contact without a scheme, spec: {push: {contact: ops@example.com}}, message: push.contact must start with}
- {name: push without a provider, spec: {push: {nativePreview: false}}, message: push needs at least one of}
- name: a VAPID key without a contact
  spec: {push: {vapidKeySecretRef: {name: push, key: key.pem}, fcm: {keySecretRef: {name: push, key: fcm.json}}}}
  message: push.vapidKeySecretRef needs push.contact
- name: a bucket that is a web address
  spec: {backup: {destination: {url: "https://s3.example.com/chat", credentialsSecretRef: {name: s3}}}}
  message: Write the url of a bucket as s3://bucket/prefix
- name: a file size that is no quantity
  spec: {media: {bucket: &bucket {url: "s3://chat", credentialsSecretRef: {name: s3}}, maxFileSize: 100MB}}
  message: media.maxFileSize must be a quantity
- {name: a quota in millibytes, spec: {media: {bucket: *bucket, userQuota: 500m}}, message: media.userQuota must be a quantity}
- {name: a backup deadline without a unit, spec: {backup: {destination: *bucket, overdueAfter: "6"}}, message: backup.overdueAfter must be}
- {name: a backup age in months, spec: {backup: {destination: *bucket, retention: {age: 3m}}}, message: backup.retention.age must be}
- {name: a verification interval without a unit, spec: {backup: {destination: *bucket, verifyInterval: "7"}}, message: backup.verifyInterval must be}
- name: a route with an exposed TCP port
  spec: {listeners: {httpRoute: {parentRefs: [{name: public}]}, service: {type: LoadBalancer}}}
  message: must not be exposed
- {name: a class without a load balancer, spec: {listeners: {service: {loadBalancerClass: a}}}, message: need the type LoadBalancer}
- name: source ranges that a NodePort would ignore
  spec: {serverApi: {service: {type: NodePort, loadBalancerSourceRanges: [10.0.0.0/8]}}}
  message: need the type LoadBalancer
- name: a source range that is an address
  spec: {listeners: {service: {type: LoadBalancer, loadBalancerSourceRanges: [203.0.113.7]}}}
  message: loadBalancerSourceRanges as a network
- {name: two IP families in a single stack, spec: {listeners: {service: {ipFamilies: [IPv4, IPv6]}}}, message: Two ipFamilies must differ}
- {name: a KMS key outside S3, spec: {media: {bucket: {url: "az://chat", storageAccount: chat, kmsKeyId: a}}}, message: apply only to s3}
- {name: one key for S3, spec: {media: {bucket: {url: "s3://chat", keySecretRef: {name: a, key: b}}}}, message: keySecretRef applies only}
- {name: Azure without an account, spec: {media: {bucket: {url: "az://chat"}}}, message: storageAccount and a url}
