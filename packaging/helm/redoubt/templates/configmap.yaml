{{- $domain := include "redoubt.domain" . }}
{{- $pods := include "redoubt.pods" . | splitList " " }}
{{- $master := .Values.masterName }}
{{- $isCluster := eq .Values.mode "cluster" }}
{{- $passwords := print "password-file=" (join " password-file=" .Values.auth.applicationKeys) -}}
# The members and their logins. Running pods reload these files, as they do the Secrets.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "redoubt.name" . }}
  {{- include "redoubt.metadata" . | nindent 2 }}
  annotations:
    helm.sh/resource-policy: keep
    redoubt/size: {{ include "redoubt.size" . | quote }}
    redoubt/fixed: {{ include "redoubt.fixed" . | quote }}
data:
  node-members.conf: |
    requirepass-file admin-password
    user application on {{ $passwords }} ~* allchannels +@all -@admin +role
    masterauth-file replica-password
    {{- if $isCluster }}
    masteruser member
    user member on password-file=replica-password resetchannels -@all +psync +replconf +ping +cluster|handover +role
    {{- else }}
    masteruser replica
    user replica on password-file=replica-password resetchannels -@all +psync +replconf +ping +role
    user sentinel on password-file=sentinel-password allchannels -@all +multi +exec +slaveof +ping +info +role +publish +subscribe +config|rewrite +client|setname +client|kill +client|pause +client|unpause
  sentinel-members.conf: |
    {{- range $pods }}
    sentinel node {{ $master }} {{ . }}.{{ $domain }} 6379
    {{- end }}
    requirepass-file sentinel-admin-password
    user application on {{ $passwords }} allchannels -@all +ping +role +subscribe +psubscribe +unsubscribe +punsubscribe +client|setname +client|setinfo +client|tracking +sentinel|get-master-addr-by-name +sentinel|masters +sentinel|master +sentinel|replicas +sentinel|slaves +sentinel|sentinels
    user peer on password-file=peer-password resetchannels &__sentinel__:hello -@all +ping +publish +client|setname +sentinel|myid +sentinel|is-master-down-by-addr +sentinel|epochs +sentinel|insync
    sentinel auth-user {{ $master }} sentinel
    sentinel auth-pass-file {{ $master }} sentinel-password
    sentinel sentinel-user peer
    sentinel sentinel-pass-file peer-password
    sentinel trust-secret-file trust-secret
    {{- end }}
  redoubtctl.conf: |
    {{- range $pods }}
    address {{ . }}.{{ $domain }}:{{ $isCluster | ternary 6379 26379 }}
    {{- end }}
    password-file admin-password
    {{- if not $isCluster }}
    sentinel-password-file sentinel-admin-password
    master-name {{ $master }}
    {{- end }}
    {{- if .Values.tls.enabled }}
    tls yes
    cacert ca.crt
    cert tls.crt
    key tls.key
    expected-peer-name {{ .Values.tls.peerName }}
    {{- end }}
