{{- if (.Values.archive).url }}
{{- $name := include "redoubt.name" . }}
{{- $metadata := include "redoubt.jobMetadata" . | fromYaml }}
{{- $_ := set $metadata.labels "redoubt/archiver-of" $name }}
{{- /* The masters' backlogs have to bridge the death of the archiver's machine, and Kubernetes would wait five minutes. */}}
{{- $pod := include "redoubt.jobPod" . | fromYaml }}
{{- range list "not-ready" "unreachable" }}
{{- $brief := dict "key" (print "node.kubernetes.io/" .) "operator" "Exists" "effect" "NoExecute" "tolerationSeconds" 5 }}
{{- $_ := append ($pod.tolerations | default list) $brief | set $pod "tolerations" }}
{{- end }}
# One archiver follows all masters. In a member's pod, a store that cannot be mounted would keep the node from starting.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}-archive
  {{- include "redoubt.metadata" . | nindent 2 }}
spec:
  # Two archivers do no harm, but a claim may be bound to one machine at a time.
  strategy: {rollingUpdate: {maxSurge: 1, maxUnavailable: {{ empty .Values.archive.claim | ternary 0 1 }}}}
  selector:
    matchLabels: {redoubt/archiver-of: {{ $name }}}
  template:
    metadata:
      {{- $_ := set $metadata.annotations "kubectl.kubernetes.io/default-container" "run" }}
      {{- /* A new URL needs a new pod, which creates the archive there. */}}
      {{- $_ := set $metadata.annotations "redoubt/archive" .Values.archive.url }}
      {{- toYaml $metadata | nindent 6 }}
    spec:
      {{- toYaml $pod | nindent 6 }}
      {{- with .Values.archive.serviceAccount }}
      serviceAccountName: {{ quote . }}
      {{- end }}
      {{- range $list, $verb := dict "initContainers" "create" "containers" "run" }}
      {{ $list }}:
        - name: {{ $verb }}
          {{- include "redoubt.container" $ | nindent 10 }}
          command: [redoubtctl, archive, {{ $verb }}]
          env: [{name: REDOUBTCTL_PROBE_TIMEOUT, value: 5s}]
          # A restore puts its backup of the replaced data here. Without a volume that outlasts the pod, it cannot, and refuses.
          workingDir: {{ empty $.Values.archive.claim | ternary "/" "/archive" }}
          resources: {{ toJson $.Values.resources.jobs }}
          volumeMounts:
            - {name: files, mountPath: /etc/redoubt}
            - {name: secret, mountPath: /etc/redoubt-archive}
            - {name: tmp, mountPath: /tmp}
            {{- if $.Values.archive.serviceAccount }}
            - {name: token, mountPath: /etc/redoubt-token}
            {{- end }}
            {{- if $.Values.archive.claim }}
            - {name: archive, mountPath: /archive}
            {{- end }}
      {{- end }}
      volumes:
        {{- include "redoubt.files" . | nindent 8 }}
        - {name: secret, secret: {secretName: {{ quote .Values.archive.existingSecret }}, defaultMode: 288}}
        - {name: tmp, emptyDir: {}}
        {{- if .Values.archive.serviceAccount }}
        {{- include "redoubt.storeToken" . | nindent 8 }}
        {{- end }}
        {{- with .Values.archive.claim }}
        - {name: archive, persistentVolumeClaim: {claimName: {{ quote . }}}}
        {{- end }}
{{- end }}
