# docs/kubernetes.md explains these values. `nameOverride`, `mode`, `cache`, `masterName`, `clusterDomain`,
# `tls.enabled`, `tls.peerName` and `storage.className` are fixed by the installation. `helm upgrade` changes all others.

# With this, the objects are named RELEASE-NAME instead of RELEASE-redoubt. Each alias of the chart needs its own.
nameOverride: ""
# `sentinel` for one master under Sentinels, or `cluster`.
mode: sentinel
# A cache evicts keys when it is full, keeps no data on disk, and comes back by itself after any loss.
cache: false
# The number of a cluster's shards. The default is 3.
shards: null
# The pods of each shard, including its master. A cluster of several shards also works with 2.
replicas: 3
# The name by which clients ask the Sentinels.
masterName: mymaster
# A master that is silent for so long is replaced.
downAfterMs: 3000
# The memory for each node's data. Keep it at about half of `resources.node.limits.memory`.
maxmemoryMb: 512
# Further lines for the nodes and for the Sentinels, which override the chart's. Whoever may read pods can read them.
nodeConfig: ""
sentinelConfig: ""
# Lets members start on copies of another release's volumes, as a deployment of their own.
startApart: false

image:
  repository: redoubt
  # The default is the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

auth:
  # A Secret with all passwords. Without one, the chart generates them once.
  existingSecret: ""
  # Passwords in the place of generated ones, by their keys in the Secret.
  passwords: {}
  # The keys of the Secret whose passwords the user `application` accepts. List two while applications change over.
  applicationKeys: [password]
  # Further ACL rules for the user `application`, such as +client|list.
  applicationRules: ""
  # A password without a user name logs in as `application`, and the Sentinels name the master without a login.
  simpleLogin: false
  # Further users, each with the keys of its passwords and its ACL rules on the nodes:
  # {reports: {keys: [reports-password], rules: "~* +@read +@connection -@admin"}}
  users: {}

tls:
  enabled: true
  # A Secret with tls.crt, tls.key and ca.crt, as cert-manager writes it. Without one, the chart generates them once.
  existingSecret: ""
  # Takes the trusted authorities from another object than `existingSecret`: {configMap: NAME} or {secret: NAME}, with
  # `key` unless that is ca.crt.
  caBundle: {}
  # A name that only the members' certificate has.
  peerName: member.redoubt.internal
  # Change this number to replace the generated certificate and its key. The authority stays.
  generation: 1

storage:
  # Plan four times `maxmemoryMb`, or twice for a cache, whose replicas receive their copies here. An upgrade can raise the size.
  size: 8Gi
  # The default is the default StorageClass.
  className: ""

resources:
  node:
    requests: {cpu: 200m, memory: 1Gi}
    limits: {memory: 1Gi}
  # A Sentinel admits 10,000 clients, and needs about 20 KiB for each.
  sentinel:
    requests: {cpu: 100m, memory: 32Mi}
    limits: {memory: 256Mi}
  companion:
    requests: {cpu: 50m, memory: 16Mi}
    limits: {memory: 128Mi}
  # Hooks, backups, the test and the archiver. A restore from the archive needs as much memory as a node.
  jobs:
    requests: {cpu: 200m, memory: 64Mi}
    limits: {memory: 1Gi}

# How strictly the pods of a shard are spread: DoNotSchedule or ScheduleAnyway. Tainted machines count too, so choose
# ScheduleAnyway if a shard has more pods than there are machines to run them.
spread:
  machines: DoNotSchedule
  zones: ScheduleAnyway
# The label that names each machine's zone, such as topology.kubernetes.io/zone. Masters choose in-sync replicas and voters in
# other zones. The chart then makes a ClusterRole, by which pods may read machines. Leave it empty if all are in one zone.
zoneLabel: ""
# Without that label, this field of the pod is its zone. So each machine counts as one.
zoneField: spec.nodeName
# With 2, a master refuses writes rather than acknowledge them in one zone only. With 1 it goes on. The default is 2 if you
# name zones with one of the two values above, and you have to choose if a shard may not be in three.
minSyncZones: null
nodeSelector: {}
tolerations: []
affinity: {}
priorityClassName: ""
# These two also go on the pods of jobs.
podLabels: {}
podAnnotations: {}
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 999
  runAsGroup: 999
  fsGroup: 999
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
# The time for a switchover and the last snapshot.
terminationGracePeriodSeconds: 120
clusterDomain: cluster.local

# The pods of hooks, backups, the test and the archiver.
jobs:
  # These two add to the members', and override those of the same name.
  podLabels: {}
  podAnnotations: {}
  # The default is the members' `affinity.nodeAffinity`.
  affinity: {}
  # A hook that takes longer fails. Lower this under a tool without Helm's `--timeout`, such as Argo CD.
  hookDeadlineSeconds: 86400

networkPolicy:
  enabled: false
  # Who may reach the nodes and Sentinels, and who the metrics, as `from` of a NetworkPolicy. An empty list admits nobody.
  clients: [{podSelector: {}}]
  monitors: []

# These need the Prometheus Operator.
monitoring:
  podMonitor: false
  alerts: false
  # The labels by which your Prometheus selects the two.
  labels: {}

archive:
  # Where every write is kept: s3://BUCKET/PREFIX?region=NAME, the same with ?endpoint=URL, or a folder below /archive.
  # The chart appends /NAMESPACE/NAME to the path.
  url: ""
  # A Secret of yours with the key `secret`, and for a bucket `credentials`. It is mounted at /etc/redoubt-archive.
  existingSecret: ""
  # The PersistentVolumeClaim that is mounted at /archive.
  claim: ""
  # A ServiceAccount of yours, as which the pods that reach the store run. They get its token for `tokenAudience` at
  # /etc/redoubt-token/token, for a line `web-identity` in `config`.
  serviceAccount: ""
  tokenAudience: sts.amazonaws.com
  # Further lines for archive.conf, such as `keep 30d`.
  config: ""

backup:
  # A PersistentVolumeClaim of yours. Naming one turns backups on.
  claim: ""
  schedule: "17 3 * * *"
  keep: 7
  # A backup that takes longer is ended, so that it does not hold up the next.
  deadlineSeconds: 21600
  # `redoubtctl status` objects once the last backup is older.
  maxAge: 2d
