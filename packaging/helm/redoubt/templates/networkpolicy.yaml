{{- if .Values.networkPolicy.enabled }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "redoubt.name" . }}
  {{- include "redoubt.metadata" . | nindent 2 }}
spec:
  podSelector:
    matchLabels:
      {{- include "redoubt.members" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: 6379}, {port: 16379}, {port: 26379}]
      from:
        - podSelector:
            matchLabels:
              {{- include "redoubt.release" . | nindent 14 }}
    {{- with .Values.networkPolicy.clients }}
    - ports: [{port: 6379}, {port: 26379}]
      from: {{ toJson . }}
    {{- end }}
    {{- with .Values.networkPolicy.monitors }}
    - ports: [{port: 9121}, {port: 9122}]
      from: {{ toJson . }}
    {{- end }}
{{- end }}
