{{- /* Generated Secrets are read back at each upgrade. Like the volumes, they outlive the release. */}}
{{- $name := include "redoubt.name" . }}
{{- $written := dict }}
{{- $forAllClients := dict }}
{{- if not .Values.auth.existingSecret }}
{{- $kept := (lookup "v1" "Secret" .Release.Namespace (include "redoubt.authSecret" .)).data | default dict }}
{{- $keys := include "redoubt.passwordKeys" . | splitList " " }}
{{- range keys .Values.auth.passwords }}
{{- if not (has . $keys) }}
{{- fail (printf "Nothing uses auth.passwords.%s. The keys are: %s. A further user names its keys in `auth.users`." . (join ", " $keys)) }}
{{- end }}
{{- end }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "redoubt.authSecret" . }}
  {{- include "redoubt.metadata" . | nindent 2 }}
  annotations: {helm.sh/resource-policy: keep}
data:
  {{- /* An upgrade that forgets a key must not destroy a password that applications use. */}}
  {{- range concat $keys (keys $kept) | uniq | sortAlpha }}
  {{- $password := coalesce (get $.Values.auth.passwords . | b64enc) (get $kept .) (randAlphaNum 43 | b64enc) }}
  {{- if has . $keys }}{{ $_ := set $written . $password }}{{ end }}
  {{ quote . }}: {{ quote $password }}
  {{- end }}
{{- end }}

{{- if and .Values.tls.enabled (not .Values.tls.existingSecret) }}
{{- $authority := genCAWithKey (print $name "-ca") 3650 (genPrivateKey "ecdsa") }}
{{- $kept := lookup "v1" "Secret" .Release.Namespace (include "redoubt.tlsSecret" .) }}
{{- with (lookup "v1" "Secret" .Release.Namespace (print $name "-ca")).data }}
{{- $authority = buildCustomCert (get . "tls.crt") (get . "tls.key") }}
{{- end }}
{{- $edition := int .Values.tls.generation | toString }}
{{- $data := $kept.data }}
{{- /* An installation that begins anew may have another domain or peer name than the kept certificate. */}}
{{- $beginsAnew := and .Release.IsInstall (not (lookup "v1" "ConfigMap" .Release.Namespace $name)) }}
{{- if or $beginsAnew (ne $edition (dig "metadata" "annotations" "redoubt/edition" "" $kept)) }}
{{- if and $data (ne (get $data "ca.crt") (b64enc $authority.Cert)) }}
{{- fail (printf "The Secret %s-ca lacks the authority that the members trust. Restore it, or use `tls.existingSecret`." $name) }}
{{- end }}
{{- $names := list .Values.tls.peerName (print "*." (include "redoubt.domain" .)) "localhost" }}
{{- range list $name (print $name "-replicas") (print $name "-sentinels") }}
{{- $names = concat $names (list . (print . "." $.Release.Namespace) (print . "." $.Release.Namespace ".svc")) }}
{{- end }}
{{- $issued := genSignedCertWithKey $name (list "127.0.0.1") $names 3650 $authority (genPrivateKey "ecdsa") }}
{{- $data = dict "tls.crt" (b64enc $issued.Cert) "tls.key" (b64enc $issued.Key) "ca.crt" (b64enc $authority.Cert) }}
{{- end }}
---
# No pod mounts the authority's key.
apiVersion: v1
kind: Secret
type: kubernetes.io/tls
metadata:
  name: {{ $name }}-ca
  {{- include "redoubt.metadata" . | nindent 2 }}
  annotations: {helm.sh/resource-policy: keep}
data:
  tls.crt: {{ b64enc $authority.Cert }}
  tls.key: {{ b64enc $authority.Key }}
---
apiVersion: v1
kind: Secret
type: kubernetes.io/tls
metadata:
  name: {{ include "redoubt.tlsSecret" . }}
  {{- include "redoubt.metadata" . | nindent 2 }}
  annotations: {helm.sh/resource-policy: keep, redoubt/edition: {{ quote $edition }}}
data:
  {{- toYaml $data | nindent 2 }}
{{- $_ := set $written "tls.crt" (get $data "tls.crt") }}
{{- $_ := set $forAllClients "ca.crt" (get $data "ca.crt") }}
{{- end }}

{{- $names := dict }}
{{- range $user, $it := include "redoubt.users" . | fromJson }}
{{- $secret := include "redoubt.clientSecret" (list $ $user) }}
{{- with get $names $secret }}
{{- fail (printf "The users %s and %s would share the Secret %s. Rename one in `auth.users`." . $user $secret) }}
{{- end }}
{{- $_ := set $names $secret $user }}
{{- $data := deepCopy $forAllClients }}
{{- range $key := $it.keys }}
{{- with get $written $key }}{{ $_ := set $data $key . }}{{ end }}
{{- end }}
{{- if $data }}
---
# Copies of all that this user's clients need, and of nothing else. Members do not read it.
apiVersion: v1
kind: Secret
metadata:
  name: {{ $secret }}
  {{- include "redoubt.metadata" $ | nindent 2 }}
data:
  {{- toYaml $data | nindent 2 }}
{{- end }}
{{- end }}
---
{{ include "redoubt.rollbackCheck" (list . $written) }}
