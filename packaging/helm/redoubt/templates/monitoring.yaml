{{- $name := include "redoubt.name" . }}
{{- if .Values.monitoring.podMonitor }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ $name }}
  {{- include "redoubt.metadata" . | nindent 2 }}
    {{- with .Values.monitoring.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  selector:
    matchLabels:
      {{- include "redoubt.members" . | nindent 6 }}
  podMetricsEndpoints:
    {{- range eq .Values.mode "cluster" | ternary (list "node") (list "node" "sentinel") }}
    - port: {{ . }}-http
      # The alerts compare the members of a deployment, whose labels may differ only in `job` and `instance`.
      relabelings:
        - {action: replace, targetLabel: job, replacement: redoubt-{{ . }}}
        - {action: replace, targetLabel: deployment, replacement: {{ $.Release.Namespace }}/{{ $name }}}
        - {action: replace, targetLabel: instance, sourceLabels: [namespace, pod, container], separator: /}
        - {action: labeldrop, regex: pod|container|endpoint}
    {{- end }}
{{- end }}
{{- if .Values.monitoring.alerts }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $name }}
  {{- include "redoubt.metadata" . | nindent 2 }}
    {{- with .Values.monitoring.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  {{- .Files.Get "alerts.yml" | fromYaml | toYaml | nindent 2 }}
{{- end }}
