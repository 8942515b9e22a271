//! The Kubernetes operator that runs chatd from a ChatCluster resource.
