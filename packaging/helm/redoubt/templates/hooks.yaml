{{- /*
`prepare` frees the pods that are about to go, `make-way` lets the volumes grow, and `settle` does all that follows a
change. Their account is made anew for each hook, which ends a job that an earlier upgrade has left behind.
*/}}
{{- $account := print (include "redoubt.name" .) "-hooks" }}
{{- $hooks := dict "prepare" "pre-upgrade,pre-rollback" "make-way" "pre-upgrade,pre-rollback" "settle" "post-install,post-upgrade,post-rollback" }}
{{- $policy := "before-hook-creation,hook-succeeded" }}
{{- $always := dict "helm.sh/hook" (print $hooks.prepare "," $hooks.settle) "helm.sh/hook-weight" "-1" "helm.sh/hook-delete-policy" $policy }}
{{- /* Argo CD would run `settle` only once all pods are ready, which they may not get without it. */}}
{{- $phases := dict "prepare" "PreSync" "make-way" "PreSync" "settle" "Sync" }}
{{- $_ := set $always "argocd.argoproj.io/hook" "PreSync,Sync" -}}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $account }}
  {{- include "redoubt.metadata" . | nindent 2 }}
  annotations: {{ toJson $always }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $account }}
  {{- include "redoubt.metadata" . | nindent 2 }}
  annotations: {{ toJson $always }}
rules:
  - apiGroups: [apps]
    resources: [statefulsets]
    verbs: [list]
  # These two rules let `storage.size` grow.
  - apiGroups: [apps]
    resources: [statefulsets]
    resourceNames: {{ include "redoubt.sets" . | splitList " " | toJson }}
    verbs: [delete]
  - apiGroups: [""]
    resources: [persistentvolumeclaims]
    resourceNames:
      {{- range include "redoubt.pods" . | splitList " " }}
      - data-{{ . }}
      {{- end }}
    verbs: [get, patch]
  - apiGroups: [""]
    resources: [pods]
    resourceNames: {{ include "redoubt.pods" . | splitList " " | toJson }}
    verbs: [get, patch, delete]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $account }}
  {{- include "redoubt.metadata" . | nindent 2 }}
  annotations: {{ toJson $always }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $account }}}
subjects: [{kind: ServiceAccount, name: {{ $account }}, namespace: {{ quote .Release.Namespace }}}]
{{- range $verb, $events := $hooks }}
{{- with $ }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "redoubt.name" . }}-{{ $verb }}
  {{- include "redoubt.metadata" . | nindent 2 }}
  annotations:
    helm.sh/hook: {{ $events }}
    {{- if eq $verb "make-way" }}
    # It may delete StatefulSets for Helm to make anew, so all hooks that could stop the upgrade come first.
    helm.sh/hook-weight: "10000"
    {{- end }}
    argocd.argoproj.io/hook: {{ get $phases $verb }}
    # The job stays for a day, since its log may have warnings.
    helm.sh/hook-delete-policy: before-hook-creation
    helm.sh/hook-output-log-policy: hook-failed
spec:
  {{- include "redoubt.hookPolicy" . | nindent 2 }}
  template:
    metadata:
      {{- include "redoubt.jobMetadata" . | nindent 6 }}
    spec:
      {{- include "redoubt.jobPod" . | nindent 6 }}
      serviceAccountName: {{ $account }}
      restartPolicy: Never
      # As process 1, the verb would ignore SIGTERM.
      shareProcessNamespace: true
      containers:
        - name: {{ $verb }}
          {{- include "redoubt.container" . | nindent 10 }}
          # On a busy machine, the usual timeout would take slow members for dead in every pass.
          command: [redoubtctl, kubernetes, {{ $verb }}, --yes, --probe-timeout=5s]
          args:
            {{- include "redoubt.arguments" . | nindent 12 }}
            {{- if ne $verb "settle" }}
            - {{ print "--fixed=" (include "redoubt.fixed" .) | quote }}
            {{- end }}
            - --replicas={{ .Values.replicas }}
            {{- if eq .Values.mode "cluster" }}
            - --shards={{ include "redoubt.shards" . }}
            {{- end }}
          # An older image would refuse these settings as options.
          env:
            - {name: XDG_STATE_HOME, value: /run/redoubt}
            {{- with (.Values.jobs).hookDeadlineSeconds }}
            - {name: REDOUBTCTL_HOOK_DEADLINE, value: {{ int . | quote }}}
            {{- end }}
            {{- if eq $verb "prepare" }}
            {{- $settings := include "redoubt.node.conf" . }}
            - {name: REDOUBTCTL_NEW_MAXMEMORY, value: {{ include "redoubt.maxmemory" $settings | quote }}}
            - {name: REDOUBTCTL_NEW_MAXMEMORY_POLICY, value: {{ include "redoubt.setting" (list "maxmemory-policy" $settings) | quote }}}
            {{- end }}
          resources: {{ toJson .Values.resources.jobs }}
          volumeMounts:
            - {name: files, mountPath: /etc/redoubt}
            - {name: account, mountPath: /run/kubernetes}
            - {name: run, mountPath: /run/redoubt}
            - {name: tmp, mountPath: /tmp}
      volumes:
        {{- include "redoubt.files" (dict "Values" .Values "Release" .Release "mayLackFiles" (ne $verb "settle")) | nindent 8 }}
        {{- include "redoubt.account" . | nindent 8 }}
        - {name: run, emptyDir: {}}
        - {name: tmp, emptyDir: {}}
{{- end }}
{{- end }}
