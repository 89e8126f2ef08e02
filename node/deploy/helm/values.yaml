# The name of the resources, which is part of the DNS names. Default: the release's name; RELEASE-pennon for a dependency
# that sets `enabled`. Changing it after installation starts an empty cluster.
fullnameOverride: ""

# Required: the image that you built from Pennon's Dockerfile, with its tag or digest.
image: ""
imagePullSecrets: []

# A Secret with the key operator.token. By default the chart makes NAME-token.
tokenSecret: ""
# A Secret with the keys tls.crt, tls.key and ca.crt. By default the chart makes NAME-tls and NAME-ca.
# Argo CD and `helm template` need both values.
tlsSecret: ""
# DNS names and IP addresses for the chart's own certificate, besides the Services, the pods and localhost.
tlsNames: []
# A Secret with the key sinks.toml and the files that it names. It is mounted at /etc/pennon/sinks.
sinksSecret: ""
# A Secret with the key oidc.toml and the files that it names. It is mounted at /etc/pennon/oidc.
oidcSecret: ""
# A ConfigMap with the key workloads.toml and the files that it names. Nodes and relays mount it at /etc/pennon/workloads.
workloadsConfigMap: ""
# Mount the pods' own account token and the API server's CA at /etc/pennon/kubernetes, to fetch this cluster's keys.
workloadsFromThisCluster: false
# A Secret with the key prometheus.toml and the files that it names, for the guards of rollouts.
prometheusSecret: ""
# A Secret with the key ca.crt: CAs that nodes and relays trust, besides the system's, for issuers, Prometheus, sinks and webhooks.
outboundCaSecret: ""
# A Secret with the key url: the forward proxy, http://[user:password@]host:port. It sets HTTPS_PROXY and HTTP_PROXY.
proxySecret: ""
# Comma-separated domains, addresses and networks that nodes and relays reach without that proxy, besides clusterDomain.
noProxy: ""

# 3, 5, 7 or 9.
voters: 3
# Nodes that serve clients and never vote.
learners: 0
relays:
  # Pods of the Service NAME-relay, which a certificate in tlsSecret must name too. With `upstream`, 0 means 2.
  replicas: 0
  # A Secret with the key relay.token.
  tokenSecret: ""
  # The URLs of a cluster elsewhere, with commas. The release then has only relays, and needs tlsSecret but no operator token.
  upstream: ""
# Time after which autopilot removes an unreachable learner; at least 5s.
removeAfter: 10m
# Time for which the hook waits for the cluster before it fails the release.
hookDeadlineSeconds: 240
# Upgrade although the cluster cannot lose a voter, or only one relay is ready, for example to repair the pod with the highest number.
# Without a leader, it passes only if no voter's pod would go, and does not store the voter target.
allowDegradedUpgrade: false

# The Service NAME, which clients use.
service:
  # ClusterIP (the default), NodePort or LoadBalancer.
  type: ""
  annotations: {}
# More objects for the release, such as an HTTPRoute or a ServiceMonitor. They are not treated as templates.
extraObjects: []

# The default removes a stale node from the Service while another one is fresh. While quorum is lost, all stay and serve
# their last state. /readyz removes every node that is stale or has no leader.
readinessPath: /readyz?for=ofrep
clusterDomain: cluster.local
# IPv6 for a cluster whose pods have no IPv4 address.
ipFamily: IPv4
# Leave the user and group ids to the platform, as OpenShift requires. It must also assign an fsGroup.
assignedUser: false

# Per node. Kubernetes does not allow changes to these after installation.
storage:
  size: 10Gi
  className: ""

backup:
  # An existing PersistentVolumeClaim. Setting it turns backups on.
  claimName: ""
  schedule: "17 * * * *"
  # Number of backups to keep.
  keep: 168

# More node settings, for example PENNON_MIN_FREE or PENNON_WEBHOOK_ALLOW. PENNON_SHUTDOWN_DELAY defaults to 5.
# PENNON_MAX_FEATURE_LEVEL: "15" holds the feature level, so that helm rollback can return to release 0.7.0.
env: {}
# For nodes and backups.
resources:
  requests:
    cpu: 250m
    memory: 512Mi
# For the hooks. Default: requests of 50m and 64Mi, and the limits of `resources`.
hookResources: {}
# For all pods. They cannot replace app.kubernetes.io/name, instance or component.
podLabels: {}
podAnnotations: {}
# Override those two for hook and backup pods, for example to turn off a sidecar that would keep a job from finishing.
jobLabels: {}
jobAnnotations: {}
priorityClassName: ""
# An existing ServiceAccount. Its token is not mounted.
serviceAccountName: ""
nodeSelector: {}
tolerations: []
# Replaces the default, which prefers a different machine and zone for each voter.
affinity: {}
