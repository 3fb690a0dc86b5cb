{{/* The names of a release's parts. ctl/src/kubernetes/layout.rs derives the same ones. */}}

{{- define "redoubt.name" -}}
{{- if .Values.nameOverride -}}
{{ .Release.Name }}-{{ .Values.nameOverride }}
{{- else -}}
{{ contains "redoubt" .Release.Name | ternary .Release.Name (print .Release.Name "-redoubt") }}
{{- end }}
{{- end }}

{{/* The label that tells the aliases in a release from each other, and from the application's other parts. */}}
{{- define "redoubt.nameLabel" -}}
redoubt{{ with .Values.nameOverride }}-{{ . }}{{ end }}
{{- end }}

{{- define "redoubt.domain" -}}
{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{- define "redoubt.shards" -}}
{{ eq .Values.mode "cluster" | ternary (.Values.shards | default 3) 1 }}
{{- end }}

{{/* The StatefulSets, one for each shard, with spaces between them. */}}
{{- define "redoubt.sets" -}}
{{- $sets := list }}
{{- range until (include "redoubt.shards" . | int) }}
{{- $sets = append $sets (printf "%s-shard%d" (include "redoubt.name" $) .) }}
{{- end }}
{{- eq .Values.mode "cluster" | ternary (join " " $sets) (include "redoubt.name" .) }}
{{- end }}

{{/* All pods, with spaces between them. */}}
{{- define "redoubt.pods" -}}
{{- $pods := list }}
{{- range $set := include "redoubt.sets" . | splitList " " }}
{{- range until (int $.Values.replicas) }}
{{- $pods = append $pods (printf "%s-%d" $set .) }}
{{- end }}
{{- end }}
{{- join " " $pods }}
{{- end }}

{{- define "redoubt.authSecret" -}}
{{ .Values.auth.existingSecret | default (print (include "redoubt.name" .) "-auth") }}
{{- end }}

{{/* The clients' users as JSON, in the form of `auth.users`. */}}
{{- define "redoubt.users" -}}
{{- $application := dict "keys" .Values.auth.applicationKeys "rules" (print "~* allchannels +@all -@admin -migrate -script|debug +role " (.Values.auth.applicationRules | default "")) -}}
{{ merge (dict "application" $application) (.Values.auth.users | default dict) | toJson }}
{{- end }}

{{/* The Secret for the clients of one user. It takes the root and the user's name. */}}
{{- define "redoubt.clientSecret" -}}
{{ include "redoubt.name" (first .) }}-{{ if ne (last .) "application" }}user-{{ end }}{{ regexReplaceAll "[^a-z0-9]+" (last . | lower) "-" | trimSuffix "-" | default "0" }}
{{- end }}

{{/* The keys in the members' Secret which no client may know, with spaces between them. */}}
{{- define "redoubt.innerKeys" -}}
admin-password replica-password
{{- if eq .Values.mode "sentinel" }} sentinel-admin-password sentinel-password peer-password trust-secret{{ end }}
{{- end }}

{{/* All keys that the members need there. */}}
{{- define "redoubt.passwordKeys" -}}
{{- $keys := list }}
{{- range include "redoubt.users" . | fromJson }}
{{- $keys = concat $keys .keys }}
{{- end }}
{{- uniq $keys | join " " }} {{ include "redoubt.innerKeys" . }}
{{- end }}

{{- define "redoubt.tlsSecret" -}}
{{ .Values.tls.existingSecret | default (print (include "redoubt.name" .) "-tls") }}
{{- end }}

{{- define "redoubt.secrets" -}}
{{ include "redoubt.authSecret" . }}{{ if .Values.tls.enabled }},{{ include "redoubt.tlsSecret" . }}{{ end }}
{{- end }}

{{/* The labels of all pods of the release, also those of jobs. */}}
{{- define "redoubt.release" -}}
app.kubernetes.io/name: {{ include "redoubt.nameLabel" . }}
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{/* The labels of the pods that have a node. */}}
{{- define "redoubt.members" -}}
{{ include "redoubt.release" . }}
redoubt/member-of: {{ include "redoubt.name" . }}
{{- end }}

{{/* What all objects have in their metadata. It ends within the labels. */}}
{{- define "redoubt.metadata" -}}
namespace: {{ .Release.Namespace | quote }}
labels:
  {{- include "redoubt.release" . | nindent 2 }}
  app.kubernetes.io/managed-by: {{ .Release.Service }}
  helm.sh/chart: {{ .Chart.Name }}-{{ .Chart.Version | replace "+" "_" }}
{{- end }}
