{{- $name := include "redoubt.name" . -}}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  {{- include "redoubt.metadata" . | nindent 2 }}
automountServiceAccountToken: false
{{- if eq .Values.mode "sentinel" }}
---
# The companions keep the label `redoubt/role`. Those of a cluster need no rights.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}
  {{- include "redoubt.metadata" . | nindent 2 }}
rules:
  - apiGroups: [""]
    resources: [pods]
    resourceNames: {{ include "redoubt.pods" . | splitList " " | toJson }}
    verbs: [get, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}
  {{- include "redoubt.metadata" . | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects: [{kind: ServiceAccount, name: {{ $name }}, namespace: {{ quote .Release.Namespace }}}]
{{- end }}
{{- if .Values.zoneLabel }}
{{- $reader := printf "%s:%s:zones" .Release.Namespace $name }}
---
# Each pod reads the labels of its machine. Machines belong to no namespace.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ quote $reader }}
  labels:
    {{- include "redoubt.release" . | nindent 4 }}
rules:
  - {apiGroups: [""], resources: [nodes], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ quote $reader }}
  labels:
    {{- include "redoubt.release" . | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ quote $reader }}}
subjects: [{kind: ServiceAccount, name: {{ $name }}, namespace: {{ quote .Release.Namespace }}}]
{{- end }}
