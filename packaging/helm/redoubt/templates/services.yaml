{{- $name := include "redoubt.name" . }}
{{- $isCluster := eq .Values.mode "cluster" -}}
# The master, or any node of a cluster.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  {{- include "redoubt.metadata" . | nindent 2 }}
spec:
  ports: [{name: node, port: 6379}]
  selector:
    {{- include "redoubt.members" . | nindent 4 }}
{{- if not $isCluster }}
    redoubt/role: master
  # The label follows the master sooner than a probe, and does not depend on the pod's Sentinel.
  publishNotReadyAddresses: true
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-replicas
  {{- include "redoubt.metadata" . | nindent 2 }}
spec:
  ports: [{name: node, port: 6379}]
  selector:
    {{- include "redoubt.members" . | nindent 4 }}
    redoubt/role: replica
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-sentinels
  {{- include "redoubt.metadata" . | nindent 2 }}
spec:
  ports: [{name: sentinel, port: 26379}]
  selector:
    {{- include "redoubt.members" . | nindent 4 }}
{{- end }}
{{- range include "redoubt.pods" . | splitList " " }}
---
# This address outlives the pod, so no cache of names ever has a stale one.
apiVersion: v1
kind: Service
metadata:
  name: {{ . }}
  {{- include "redoubt.metadata" $ | nindent 2 }}
spec:
  publishNotReadyAddresses: true
  ports:
    - {name: node, port: 6379}
    - {{ $isCluster | ternary "{name: bus, port: 16379}" "{name: sentinel, port: 26379}" }}
  selector:
    statefulset.kubernetes.io/pod-name: {{ . }}
{{- end }}
