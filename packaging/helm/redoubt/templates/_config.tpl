{{/*
The settings of nodes and Sentinels: those of `redoubtctl init`, as tests/kubernetes/chart.rs checks.
They are part of the pod's template, so a mistake in new settings reaches only the first pod of a rollout.
*/}}

{{/* Not empty if the values name zones. Otherwise each machine counts as one. */}}
{{- define "redoubt.hasZones" -}}
{{ if or .Values.zoneLabel (ne .Values.zoneField "spec.nodeName") }}yes{{ end }}
{{- end }}

{{- define "redoubt.silentHostMs" -}}
{{ div .Values.downAfterMs 10 | max (include "redoubt.hasZones" . | empty | ternary 300 800) }}
{{- end }}

{{- define "redoubt.server" -}}
config-read-only yes
dir /data
bind * -::*
{{- if .tls.enabled }}
port 0
tls-port {{ .port }}
tls-cert-file /etc/redoubt/tls.crt
tls-key-file /etc/redoubt/tls.key
tls-ca-cert-file /etc/redoubt/ca.crt
tls-auth-clients optional
tls-expected-peer-name {{ .tls.peerName }}
tls-replication yes
{{- else }}
port {{ .port }}
{{- end }}
{{- end }}

{{- define "redoubt.node.conf" -}}
{{- $share := div .Values.maxmemoryMb 16 | min 1024 -}}
{{ include "redoubt.server" (dict "tls" .Values.tls "port" 6379) }}
{{- if .Values.tls.enabled }}
tls-cluster yes
{{- end }}
http-port 9121
pidfile /run/redoubt/node.pid
shutdown-on-sigterm failover
include /etc/redoubt/node-members.conf
{{- if .Values.cache }}
appendonly no
save ""
rdb-del-sync-files yes
maxmemory-policy allkeys-lru
target-sync-replicas 0
{{- else }}
appendonly yes
appendfsync always
{{- if not (regexMatch "(?im)^\\s*appendonly\\s+[\"']?no" .Values.nodeConfig) }}
save ""
{{- end }}
maxmemory-policy noeviction
runtime-dir /run/redoubt
target-sync-replicas 1
sync-when-alone yes
{{- if or .Values.minSyncZones (include "redoubt.hasZones" .) }}
min-sync-zones {{ .Values.minSyncZones | default 2 | int }}
{{- end }}
{{- end }}
disable-thp no
maxmemory {{ int .Values.maxmemoryMb }}mb
repl-backlog-size {{ $share }}mb
client-output-buffer-limit replica {{ mul $share 2 | max 256 }}mb {{ max $share 64 }}mb 60
reported-redis-version 7.4.0
repl-diskless-sync-delay 0
{{- if (.Values.archive).url }}
repl-stamps yes
{{- end }}
{{- if eq .Values.mode "cluster" }}
cluster-require-full-coverage no
{{- if .Values.cache }}
cluster-replica-validity-factor 0
{{- else }}
recover-after-power-cut yes
cluster-down-on-silent-host {{ include "redoubt.silentHostMs" . }}
{{- end }}
cluster-enabled yes
cluster-node-timeout {{ int .Values.downAfterMs }}
cluster-down-on-refused 50
cluster-preferred-endpoint-type hostname
cluster-allow-replica-migration no
{{- end }}
{{ .Values.nodeConfig }}
{{- end }}

{{- define "redoubt.sentinel.conf" -}}
{{- $master := .Values.masterName -}}
{{ include "redoubt.server" (dict "tls" .Values.tls "port" 26379) }}
http-port 9122
pidfile /run/redoubt/sentinel.pid
sentinel resolve-hostnames yes
sentinel announce-hostnames yes
{{- /* A rollout begins only when new pods are ready, so the quorum never counts on one that has not come. */}}
sentinel monitor {{ $master }} {{ include "redoubt.name" . }}-0.{{ include "redoubt.domain" . }} 6379 {{ div .Values.replicas 2 | add1 }}
include /etc/redoubt/sentinel-members.conf
sentinel down-after-milliseconds {{ $master }} {{ int .Values.downAfterMs }}
sentinel failover-timeout {{ $master }} {{ mul .Values.downAfterMs 3 | max 30000 }}
sentinel down-on-refused {{ $master }} 50
{{- if .Values.cache }}
sentinel promote-any-replica {{ $master }} yes
{{- else }}
sentinel recover-after-power-cut {{ $master }} yes
sentinel down-on-silent-host {{ $master }} {{ include "redoubt.silentHostMs" . }}
{{- end }}
sentinel strict-trust yes
{{ .Values.sentinelConfig }}
{{- end }}
