# `helm test`: enters through the Service that clients use, and fails on any finding.
apiVersion: v1
kind: Pod
metadata:
  name: {{ include "redoubt.name" . }}-test
  {{- include "redoubt.metadata" . | nindent 2 }}
    {{- include "redoubt.jobLabels" . | nindent 4 }}
  annotations:
    helm.sh/hook: test
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    {{- include "redoubt.jobAnnotations" . | nindent 4 }}
spec:
  {{- include "redoubt.jobPod" . | nindent 2 }}
  restartPolicy: Never
  containers:
    - name: status
      {{- include "redoubt.container" . | nindent 6 }}
      command: [redoubtctl, status, --strict, --probe-timeout=5s, {{ include "redoubt.name" . }}.{{ include "redoubt.domain" . }}]
      resources: {{ toJson .Values.resources.jobs }}
      volumeMounts: [{name: files, mountPath: /etc/redoubt}]
  volumes:
    {{- include "redoubt.files" . | nindent 4 }}
