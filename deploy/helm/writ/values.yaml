# docs/operate/kubernetes.md explains how to install, upgrade, scale and restore a cluster.
# All objects are named after the release. The defaults below assume the release name "writ".

# No image is published. Build one with "make image", and push it to your registry.
image:
  repository: writ
  tag: dev
  pullSecrets: []

# The number of nodes, at least 3. Before you lower it, run "writ cluster remove" for the last node.
nodes: 3
# The name that keeps the nodes of different clusters apart. The default is the release name.
clusterName: ""
# Leave out the example kinds account and statement, so that your apps can use those names.
noExamples: false
# Further flags of "writ serve", such as --shards=16.
extraArgs: []
# Further environment variables of the nodes, in the format of a container's "env".
extraEnv: []
# Further volumes of the nodes, and their mounts.
extraVolumes: []
extraVolumeMounts: []
# Further annotations and labels of the nodes' pods.
podAnnotations: {}
podLabels: {}
# The security context of all pods. Set a field to null to leave it to the platform, as on OpenShift.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}

rollout:
  # After each upgrade or rollback, a Job replaces the outdated pods one at a time. It needs a Role
  # that may delete them, which the chart creates. Without it, run deploy/kubernetes/rollout yourself.
  # After an installation, the Job waits until all pods are ready.
  enabled: true
  # How long the Job waits for each pod.
  wait: 10m
  # Before an upgrade changes anything, another Job must start the new image within this time. 0s turns that off.
  imageWait: 5m
  # Before an upgrade or rollback, a Job refuses a value of "nodes" that leaves out a member of the
  # cluster. It needs the token below, but no Role, and runs even if "enabled" is false.
  guard: true
  # writ-rollout, with rollout.token. The Job that forms the cluster at "helm install" needs it too.
  secretName: ""
  resources:
    requests: {cpu: 50m, memory: 64Mi}

# There is no CPU limit, because a throttled node loses its leaderships.
resources:
  requests: {cpu: "1", memory: 2Gi}
  limits: {memory: 2Gi}
# The memory budget. Set it to half of the memory limit: the rest caches the shard files.
memoryMaxMB: 1024

storage:
  # Kubernetes does not let you change size, className or claim in an existing StatefulSet. For a larger
  # size, follow "Enlarge the volumes" in the manual.
  size: 20Gi
  className: ""
  # The claims are named CLAIM-RELEASE-N. Choose a new name for each restore.
  claim: data
  # The cap on the content of the shard files. The volume must hold twice as much, plus 1 GB, or four
  # times as much if most of the content is constantly updated.
  diskMaxMB: 9216

scheduling:
  # Two nodes on one machine would fail together. Turn this off only to try Writ on one machine.
  onePerMachine: true
  nodeSelector: {}
  tolerations: []
  priorityClassName: ""

# The service account of the nodes and backups, for example one with an AWS role. The chart does not create it.
serviceAccountName: ""

# The chart creates no Secrets. An empty name stands for the default in the comment.
tls:
  # writ-tls, with tls.crt, tls.key and ca.crt
  secretName: ""
tokens:
  # writ-keys, with tokens.json and gossip.key
  secretName: ""
issuers:
  # Also accept the tokens of identity providers. See docs/operate/signon.md.
  enabled: false
  # writ-issuers, with issuers.json and the files that it names, such as a provider's private CA
  secretName: ""
  # Give the nodes what they need to fetch keys from this cluster's API server: its CA, and a token of their
  # service account. They are /etc/writ/kubernetes/ca.crt and /etc/writ/kubernetes/token.
  kubernetes: false
connectors:
  # writ-secrets, with one file for each credential of a sink or source. It need not exist.
  secretName: ""

service:
  # Also publish the HTTP API on its former port, 7401.
  legacyHTTPPort: false

networkPolicy:
  enabled: true

backups:
  enabled: true
  schedule: 6h
  logEvery: 10s
  keepFor: 48h
  # The cron schedule of the job that verifies the latest backup.
  verifySchedule: "17 4 * * *"
  # writ-backup, with backup.token, backup.key and backup.pub
  secretName: ""
  # writ-bucket, with the variables WRIT_BACKUPS and AWS_*
  bucketSecretName: ""
  # Further variables, volumes and mounts of the pods that back up, verify and restore, such as a private CA.
  extraEnv: []
  extraVolumes: []
  extraVolumeMounts: []
  resources:
    requests: {cpu: 250m, memory: 512Mi}

monitoring:
  # The namespace of your Prometheus. The network policy opens the metrics only to it.
  namespace: monitoring
  # Create a PodMonitor. This and "alerts" need the Prometheus Operator.
  podMonitor: false
  # Create a PrometheusRule with Writ's alerts.
  alerts: false
  # Your own rules, in place of Writ's: --set-file monitoring.rules=FILE
  rules: ""
  # The labels by which your Prometheus selects both objects.
  labels: {}

restore:
  # Stop the cluster, and restore a backup into the first claim named by storage.claim.
  enabled: false
  # The claims of the surviving nodes, such as [data-writ-2], for a forced recovery in place of a restore.
  recoverFrom: []
  # Further flags of "writ backup restore", such as --at=2026-03-01T14:30:00Z, or of "writ cluster recover".
  extraArgs: []
