# See docs/operate/helm.md.

image:
  # Where you pushed the result of `make image`. Required.
  repository: ""
  # Default: the chart's version.
  tag: ""
  pullSecrets: []

region:
  # Required. It cannot change later.
  name: ""
  # Required: a code from `causeway dict get cities`, such as G110100, and that city's country, such as CN.
  city: ""
  country: ""

federation:
  # A Secret whose key `token` holds an invitation. Empty: found a new federation.
  invitationSecret: ""
  # The founder's enterprise code. Default: derived from the region's name.
  enterprise: ""

# More of node.toml, without [[adapters.plugin]]. The chart sets the region, the addresses, TLS and the data folder.
# A `backup.dir` needs a `backup.recipient`: see docs/operate/backup.md.
config: ""

node:
  standby: true
  # Names or IP addresses at which other regions, workers and runners reach the first and the second pod. Each pod then
  # gets a Service. Empty: the region is reachable only inside the cluster.
  hosts: []
  hostService:
    type: LoadBalancer
    # A map for each pod.
    annotations: []
    # The ports of those Services. One of them can be 443, for sites that reach no other port.
    ports: { api: 7480, mesh: 7481, runners: 7490, plugins: 7491 }
  # A Secret with the variables of an HTTP proxy: HTTPS_PROXY or CAUSEWAY_PROXY, and optionally NO_PROXY.
  proxySecret: ""
  # "::" in an IPv6 cluster.
  listenIP: 0.0.0.0
  storage:
    # For each pod. It holds the inputs, results and checkpoints of all tasks.
    size: 100Gi
    className: ""
  resources:
    requests: { cpu: 500m, memory: 512Mi }
  priorityClassName: ""
  # `required` keeps the two pods on different machines. `preferred` also fits a cluster of one.
  antiAffinity: required
  nodeSelector: {}
  tolerations: []

# The API and the portal of the active node.
service:
  type: ClusterIP
  port: 7480
  annotations: {}
  # Names by which clients reach it, for the generated certificate.
  hosts: []

# A Secret with tls.crt, tls.key and ca.crt, for the API and the runner gateway. Empty: generate one.
tlsSecret: ""
# A Secret whose key `secret` admits the standby. Empty: generate one.
standbySecret: ""

# The user and group of all pods. Set it to null where the cluster assigns them.
runAs: 65532

# Each entry is a Deployment and a pool of the same name, with `pluginDefaults` for what it leaves out. Set an entry to
# null to remove it.
plugins:
  cluster:
    kind: kubernetes
    config: |
      image = "docker.io/library/debian:stable-slim"
      runner = "download"

pluginDefaults:
  # kubernetes, slurm, openstack, vmware or rest.
  kind: ""
  # The plugin's `config`, in TOML.
  config: ""
  # Names of secrets in the node's vault.
  credentials: []
  # The pool's keys other than `name` and `backend`, in TOML. Empty: no pool.
  pool: |
    class = "GC"
    classes = []
    firmness = "estimate"
  # For the kind kubernetes: drive this cluster, with the permissions of files/rbac.yaml.
  inCluster: true
  # Its namespace for tasks, which must exist. Empty: the chart creates NAMESPACE-RELEASE-PLUGIN.
  tasksNamespace: ""
  # 1 to 8 replicas, by CPU use.
  minReplicas: 2
  maxReplicas: 4
  cpuPercent: 70
  resources:
    requests: { cpu: 100m, memory: 64Mi }
    limits: { memory: 512Mi }
  nodeSelector: {}
  tolerations: []
