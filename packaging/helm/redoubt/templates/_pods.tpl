{{/* What the pods of members and of jobs share. */}}

{{/* The labels and annotations that the values give to jobs. `--reuse-values` may bring no `jobs`. */}}
{{- define "redoubt.jobLabels" -}}
{{ with mergeOverwrite dict (.Values.podLabels | default dict) ((.Values.jobs).podLabels | default dict) }}{{ toYaml . }}{{ end }}
{{- end }}

{{- define "redoubt.jobAnnotations" -}}
{{ with mergeOverwrite dict (.Values.podAnnotations | default dict) ((.Values.jobs).podAnnotations | default dict) }}{{ toYaml . }}{{ end }}
{{- end }}

{{- define "redoubt.jobMetadata" -}}
labels:
  {{- include "redoubt.release" . | nindent 2 }}
  {{- include "redoubt.jobLabels" . | nindent 2 }}
annotations: {{ include "redoubt.jobAnnotations" . | fromYaml | toJson }}
{{- end }}

{{/* Of the members' affinity, jobs take only the choice of machines. A rule that keeps members apart could leave them none. */}}
{{- define "redoubt.jobPod" -}}
{{ include "redoubt.pod" . }}
{{- with (.Values.jobs).affinity | default (pick (.Values.affinity | default dict) "nodeAffinity") }}
affinity: {{ toJson . }}
{{- end }}
{{- end }}

{{- /* The volume with the token of `archive.serviceAccount`. A release that reuses older values has no audience. */}}
{{- define "redoubt.storeToken" -}}
{{- $token := dict "path" "token" "audience" (.Values.archive.tokenAudience | default "sts.amazonaws.com") -}}
- {name: token, projected: {sources: [{serviceAccountToken: {{ toJson $token }}}]}}
{{- end }}

{{- define "redoubt.hookPolicy" -}}
# The verb retries by itself, so only a pod that was evicted or killed is replaced. 143 is the end of its time.
podFailurePolicy:
  rules:
    - {action: Ignore, onPodConditions: [{type: DisruptionTarget, status: "True"}]}
    - {action: FailJob, onExitCodes: {operator: In, values: [1, 2, 3, 143]}}
ttlSecondsAfterFinished: 86400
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
          items: [{key: tls.crt, path: tls.crt}, {key: tls.key, path: tls.key}{{ if not .Values.tls.caBundle }}, {key: ca.crt, path: ca.crt}{{ end }}]
          optional: {{ and (.mayLackFiles | default false) (not .Values.tls.existingSecret) }}
      {{- with .Values.tls.caBundle }}
      - {{ if .secret }}secret{{ else }}configMap{{ end }}:
          name: {{ .secret | default .configMap | quote }}
          items: [{key: {{ .key | default "ca.crt" | quote }}, path: ca.crt}]
      {{- end }}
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
