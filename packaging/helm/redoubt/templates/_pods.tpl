{{/* What the pods of members and of jobs share. */}}

{{- define "redoubt.jobMetadata" -}}
labels:
  {{- include "redoubt.release" . | nindent 2 }}
  {{- with .Values.podLabels }}{{ toYaml . | nindent 2 }}{{ end }}
annotations: {{ toJson .Values.podAnnotations }}
{{- end }}

{{- define "redoubt.pod" -}}
automountServiceAccountToken: false
enableServiceLinks: false
# Members use full names, which need no search.
dnsConfig: {options: [{name: ndots, value: "2"}]}
securityContext: {{ toJson .Values.podSecurityContext }}
{{- with .Values.image.pullSecrets }}
imagePullSecrets: {{ toJson . }}
{{- end }}
{{- range $key := list "nodeSelector" "tolerations" "priorityClassName" }}
{{- with get $.Values $key }}
{{ $key }}: {{ toJson . }}
{{- end }}
{{- end }}
{{- end }}

{{- define "redoubt.container" -}}
image: "{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}"
imagePullPolicy: {{ .Values.image.pullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  readOnlyRootFilesystem: true
  allowPrivilegeEscalation: false
  capabilities: {drop: [ALL]}
{{- end }}

{{/* The volume for /etc/redoubt: the files that change while a pod runs. */}}
{{- define "redoubt.files" -}}
- name: files
  projected:
    defaultMode: 288 # 0440
    sources:
      - configMap: {name: {{ include "redoubt.name" . }}, optional: {{ .mayLackFiles | default false }}}
      - secret:
          name: {{ include "redoubt.authSecret" . | quote }}
          {{- if and .mayLackFiles .Values.auth.existingSecret }}
          # A missing key stops the upgrade here, before the members' files name it.
          items:
            {{- range include "redoubt.passwordKeys" . | splitList " " }}
            - {key: {{ quote . }}, path: {{ quote . }}}
            {{- end }}
          {{- else }}
          optional: {{ .mayLackFiles | default false }}
          {{- end }}
      {{- if .Values.tls.enabled }}
      - secret:
          name: {{ include "redoubt.tlsSecret" . | quote }}
          items: [{key: tls.crt, path: tls.crt}, {key: tls.key, path: tls.key}, {key: ca.crt, path: ca.crt}]
          optional: {{ and (.mayLackFiles | default false) (not .Values.tls.existingSecret) }}
      {{- end }}
{{- end }}

{{/* The volume for /run/kubernetes: the login on the API server. */}}
{{- define "redoubt.account" -}}
- name: account
  projected:
    sources:
      - serviceAccountToken: {path: token}
      - configMap: {name: kube-root-ca.crt}
{{- end }}

{{/* The arguments by which `redoubtctl kubernetes` finds the release. */}}
{{- define "redoubt.arguments" -}}
- --name={{ include "redoubt.name" . }}
- --namespace={{ .Release.Namespace }}
- --cluster-domain={{ .Values.clusterDomain }}
{{- end }}
