{{/*
The hook that refuses a rollback to this revision once passwords or the certificate have changed. It takes the root and the
files that this revision writes into Secrets. Those may be random, so only secrets.yaml knows them.
*/}}
{{- define "redoubt.rollbackCheck" -}}
{{- $written := last . }}
{{- with first . -}}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "redoubt.name" . }}-check-rollback
  {{- include "redoubt.metadata" . | nindent 2 }}
  annotations:
    helm.sh/hook: pre-rollback
    # No alias prepares anything until all have agreed.
    helm.sh/hook-weight: "-2"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
    argocd.argoproj.io/hook: Skip
spec:
  {{- include "redoubt.hookPolicy" . | nindent 2 }}
  template:
    metadata:
      {{- include "redoubt.jobMetadata" . | nindent 6 }}
    spec:
      {{- include "redoubt.jobPod" . | nindent 6 }}
      restartPolicy: Never
      containers:
        - name: check-rollback
          {{- include "redoubt.container" . | nindent 10 }}
          command: [redoubtctl, kubernetes, check-rollback]
          args:
            - --release={{ .Release.Name }}
            - --namespace={{ .Release.Namespace }}
            - --secrets={{ include "redoubt.secrets" . }}
            {{- range $user, $it := include "redoubt.users" . | fromJson }}
            {{- range $it.keys }}
            - --login={{ $user }}/{{ . }}
            {{- end }}
            {{- end }}
            {{- $hashes := "" }}
            {{- range $file, $data := $written }}
            {{- $hashes = b64dec $data | sha256sum | print $hashes }}
            - --file={{ $file }}
            {{- end }}
            - --digest={{ sha256sum $hashes }}
          resources: {{ toJson .Values.resources.jobs }}
          volumeMounts: [{name: files, mountPath: /etc/redoubt}]
      volumes:
        - name: files
          projected:
            defaultMode: 288 # 0440
            sources:
              - configMap: {name: {{ include "redoubt.name" . }}, optional: true}
              - secret: {name: {{ include "redoubt.authSecret" . | quote }}, optional: true}
              - secret: {name: {{ include "redoubt.tlsSecret" . | quote }}, optional: true, items: [{key: tls.crt, path: tls.crt}]}
{{- end }}
{{- end }}
