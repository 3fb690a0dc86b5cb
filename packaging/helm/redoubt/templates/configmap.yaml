{{- $domain := include "redoubt.domain" . }}
{{- $pods := include "redoubt.pods" . | splitList " " }}
{{- $master := .Values.masterName }}
{{- $isCluster := eq .Values.mode "cluster" }}
{{- $users := include "redoubt.users" . | fromJson }}
{{- $discovery := "allchannels -@all +ping +role +subscribe +psubscribe +unsubscribe +punsubscribe +client|setname +client|setinfo +client|tracking +sentinel|get-master-addr-by-name +sentinel|masters +sentinel|master +sentinel|replicas +sentinel|slaves +sentinel|sentinels" }}
{{- $apart := printf "start-apart %s/%s" .Release.Namespace (include "redoubt.name" .) -}}
# The members and their logins. Running pods reload these files, as they do the Secrets.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "redoubt.name" . }}
  {{- include "redoubt.metadata" . | nindent 2 }}
  annotations:
    helm.sh/resource-policy: keep
    redoubt/size: {{ include "redoubt.size" . | quote }}
    redoubt/fixed: {{ include "redoubt.fixed" . | quote }}
data:
  node-members.conf: |
    # Secrets: {{ include "redoubt.secrets" . }}
    requirepass-file admin-password
    {{- range $user, $it := $users }}
    user {{ $user }} on{{ range $it.keys }} password-file={{ . }}{{ end }} {{ regexReplaceAll "[\r\n]+" (trim $it.rules) " " }}
    {{- end }}
    {{- if .Values.auth.simpleLogin }}
    password-only-user application
    {{- end }}
    {{- if .Values.startApart }}
    {{ $apart }}
    {{- if $isCluster }}
    cluster-seeds{{ range slice $pods 0 (int .Values.replicas) }} {{ . }}.{{ $domain }}:6379{{ end }}
    {{- end }}
    {{- end }}
    masterauth-file replica-password
    {{- if $isCluster }}
    masteruser member
    user member on password-file=replica-password resetchannels -@all +psync +replconf +ping +cluster|handover +role
    {{- else }}
    masteruser replica
    user replica on password-file=replica-password resetchannels -@all +psync +replconf +ping +role
    user sentinel on password-file=sentinel-password allchannels -@all +multi +exec +slaveof +ping +info +role +publish +subscribe +config|rewrite +client|setname +client|kill +client|pause +client|unpause
  {{- if .Values.cache }}
  # Without an in-sync set, a new node takes its first role from its own file.
  {{ first $pods }}.conf: ""
  {{- range rest $pods }}
  {{ . }}.conf: replicaof {{ first $pods }}.{{ $domain }} 6379
  {{- end }}
  {{- end }}
  sentinel-members.conf: |
    {{- range $at, $pod := $pods }}
    {{- if not $.Values.cache }}
    sentinel node {{ $master }} {{ $pod }}.{{ $domain }} 6379
    {{- else if $at }}
    sentinel known-replica {{ $master }} {{ $pod }}.{{ $domain }} 6379
    {{- end }}
    {{- end }}
    {{- if .Values.startApart }}
    {{ $apart }}
    {{- end }}
    requirepass-file sentinel-admin-password
    {{- range $user, $it := $users }}
    user {{ $user }} on{{ range $it.keys }} password-file={{ . }}{{ end }} {{ $discovery }} +info
    {{- end }}
    {{- if .Values.auth.simpleLogin }}
    user anonymous on {{ $discovery }}
    sentinel password-only-user application
    sentinel anonymous-user anonymous
    {{- end }}
    user peer on password-file=peer-password resetchannels &__sentinel__:hello -@all +ping +publish +client|setname +sentinel|myid +sentinel|is-master-down-by-addr +sentinel|epochs +sentinel|insync
    sentinel auth-user {{ $master }} sentinel
    sentinel auth-pass-file {{ $master }} sentinel-password
    sentinel sentinel-user peer
    sentinel sentinel-pass-file peer-password
    sentinel trust-secret-file trust-secret
    {{- end }}
  {{- if (.Values.archive).url }}
  archive.conf: |
    {{- /* So neither a second alias nor a drill with the same values writes into this archive. */}}
    {{- $url := splitn "?" 2 .Values.archive.url }}
    {{- $path := list (trimSuffix "/" $url._0) .Release.Namespace (include "redoubt.name" .) | join "/" }}
    url {{ list $path $url._1 | compact | join "?" | quote }}
    secret-file /etc/redoubt-archive/secret
    credentials-file /etc/redoubt-archive/credentials
    {{- .Values.archive.config | default "" | nindent 4 }}
  {{- end }}
  redoubtctl.conf: |
    {{- range $pods }}
    address {{ . }}.{{ $domain }}:{{ $isCluster | ternary 6379 26379 }}
    {{- end }}
    password-file admin-password
    {{- if not $isCluster }}
    sentinel-password-file sentinel-admin-password
    master-name {{ $master }}
    {{- end }}
    {{- if .Values.tls.enabled }}
    tls yes
    cacert ca.crt
    cert tls.crt
    key tls.key
    expected-peer-name {{ .Values.tls.peerName }}
    {{- end }}
