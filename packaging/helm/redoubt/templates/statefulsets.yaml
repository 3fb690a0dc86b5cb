{{- $name := include "redoubt.name" . }}
{{- $host := print "$(POD)." (include "redoubt.domain" .) }}
{{- $hasSentinels := eq .Values.mode "sentinel" }}
{{- range $set := include "redoubt.sets" . | splitList " " }}
{{- with $ }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $set }}
  {{- include "redoubt.metadata" . | nindent 2 }}
    redoubt/member-of: {{ $name }}
  annotations: {redoubt/fixed: {{ include "redoubt.fixed" . | quote }}}
spec:
  serviceName: {{ $name }}
  replicas: {{ .Values.replicas }}
  # No pod gets ready without the others.
  podManagementPolicy: Parallel
  # The hook `settle` replaces the pods: one at a time over all shards, and masters last.
  updateStrategy: {type: OnDelete}
  selector:
    matchLabels: {redoubt/shard: {{ $set }}}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
        labels:
          {{- include "redoubt.release" . | nindent 10 }}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: {{ .Values.storage.size }}}}
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
  template:
    metadata:
      labels:
        {{- include "redoubt.members" . | nindent 8 }}
        redoubt/shard: {{ $set }}
        {{- with .Values.podLabels }}{{ toYaml . | nindent 8 }}{{ end }}
      annotations:
        kubectl.kubernetes.io/default-container: node
        {{- with .Values.podAnnotations }}{{ toYaml . | nindent 8 }}{{ end }}
        redoubt/node.conf: |
          {{- include "redoubt.node.conf" . | trim | nindent 10 }}
        {{- if $hasSentinels }}
        redoubt/sentinel.conf: |
          {{- include "redoubt.sentinel.conf" . | trim | nindent 10 }}
        {{- end }}
    spec:
      {{- include "redoubt.pod" . | nindent 6 }}
      serviceAccountName: {{ $name }}
      # The companion signals the others to reload.
      shareProcessNamespace: true
      terminationGracePeriodSeconds: {{ .Values.terminationGracePeriodSeconds }}
      {{- with .Values.affinity }}
      affinity: {{ toJson . }}
      {{- end }}
      # A drained machine still counts, so its pod waits rather than join another of its shard for good.
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: {{ .Values.spread.machines }}
          labelSelector: {matchLabels: {redoubt/shard: {{ $set }}}}
        - topologyKey: {{ .Values.zoneLabel | default "topology.kubernetes.io/zone" }}
          maxSkew: 1
          whenUnsatisfiable: {{ .Values.spread.zones }}
          labelSelector: {matchLabels: {redoubt/shard: {{ $set }}}}
        {{- if and (not $hasSentinels) (eq .Values.spread.machines "DoNotSchedule") }}
        # A shard's voters are nodes of any shard, so no machine should have most of those.
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector: {matchLabels: {redoubt/member-of: {{ $name }}}}
        {{- end }}
      initContainers:
        {{- if .Values.zoneLabel }}
        - name: zone
          {{- include "redoubt.container" . | nindent 10 }}
          command: [redoubtctl, kubernetes, zone]
          args:
            {{- include "redoubt.arguments" . | nindent 12 }}
            - --machine=$(MACHINE)
            - --label={{ .Values.zoneLabel }}
          env:
            - {name: MACHINE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
          resources: {{ toJson .Values.resources.companion }}
          volumeMounts:
            - {name: run, mountPath: /run/redoubt}
            - {name: account, mountPath: /run/kubernetes}
        {{- end }}
        - name: companion
          restartPolicy: Always
          {{- include "redoubt.container" . | nindent 10 }}
          command: [redoubtctl, kubernetes, companion]
          args:
            {{- include "redoubt.arguments" . | nindent 12 }}
            - --pod=$(POD)
            - --timeout=5s
            {{- if .Values.cache }}
            - --cache
            {{- end }}
          env:
            - {name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
          resources: {{ toJson .Values.resources.companion }}
          volumeMounts:
            - {name: files, mountPath: /etc/redoubt}
            - {name: run, mountPath: /run/redoubt, readOnly: true}
        {{- if $hasSentinels }}
            - {name: account, mountPath: /run/kubernetes}
        - name: sentinel
          restartPolicy: Always
          {{- include "redoubt.container" . | nindent 10 }}
          command: [redoubt-sentinel, /etc/redoubt-pod/sentinel.conf, --sentinel, announce-ip, {{ quote $host }}]
          env:
            - {name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
          ports:
            - {name: sentinel, containerPort: 26379}
            - {name: sentinel-http, containerPort: 9122}
          readinessProbe: {httpGet: {path: /ready, port: 9122}, periodSeconds: 2, timeoutSeconds: 2}
          livenessProbe: {httpGet: {path: /metrics, port: 9122}, periodSeconds: 20, timeoutSeconds: 6}
          resources: {{ toJson .Values.resources.sentinel }}
          volumeMounts:
            - {name: data, mountPath: /data, subPath: sentinel}
            - {name: files, mountPath: /etc/redoubt}
            - {name: settings, mountPath: /etc/redoubt-pod}
            - {name: run, mountPath: /run/redoubt}
        {{- end }}
      containers:
        - name: node
          {{- include "redoubt.container" . | nindent 10 }}
          command:
            - redoubt-node
            - /etc/redoubt-pod/node.conf
            - {{ $hasSentinels | ternary "--replica-announce-ip" "--cluster-announce-hostname" }}
            - {{ $host }}
            {{- if not $hasSentinels }}
            # Behind a mesh's proxy, a connection does not show the address of its sender.
            - --cluster-announce-ip
            - $(POD_IP)
            {{- else if .Values.cache }}
            - --include
            - /etc/redoubt/$(POD).conf
            {{- end }}
            {{- if .Values.zoneLabel }}
            - --include
            - /run/redoubt/zone.conf
            {{- else }}
            - --availability-zone
            - $(ZONE)
            {{- end }}
          env:
            - {name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            {{- if not $hasSentinels }}
            - {name: POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
            {{- end }}
            - {name: ZONE, valueFrom: {fieldRef: {fieldPath: {{ quote .Values.zoneField }}}}}
            - {name: XDG_STATE_HOME, value: /run/redoubt}
          ports:
            - {name: node, containerPort: 6379}
            - {name: node-http, containerPort: 9121}
          readinessProbe: {httpGet: {path: /ready, port: 9121}, periodSeconds: 2, timeoutSeconds: 2}
          # A node that loads its data or waits for others passes. One whose engine is stuck for five minutes does not.
          livenessProbe: {httpGet: {path: /metrics, port: 9121}, periodSeconds: 30, timeoutSeconds: 6, failureThreshold: 10}
          resources: {{ toJson .Values.resources.node }}
          volumeMounts:
            - {name: data, mountPath: /data, subPath: node}
            - {name: files, mountPath: /etc/redoubt}
            - {name: settings, mountPath: /etc/redoubt-pod}
            - {name: run, mountPath: /run/redoubt}
            - {name: tmp, mountPath: /tmp}
      volumes:
        {{- include "redoubt.files" . | nindent 8 }}
        # It outlives a killed container but not a power cut, as `runtime-dir` must.
        - name: run
          emptyDir: {medium: Memory, sizeLimit: 16Mi}
        # `redoubtctl move` and `restore` buffer snapshots here.
        - {name: tmp, emptyDir: {}}
        - name: settings
          downwardAPI:
            items:
              - {path: node.conf, fieldRef: {fieldPath: "metadata.annotations['redoubt/node.conf']"}}
        {{- if $hasSentinels }}
              - {path: sentinel.conf, fieldRef: {fieldPath: "metadata.annotations['redoubt/sentinel.conf']"}}
        {{- end }}
        {{- if or $hasSentinels .Values.zoneLabel }}
        {{- include "redoubt.account" . | nindent 8 }}
        {{- end }}
---
# Each shard has its own budget. With one for all, a drain would wait for ever at a machine's second pod, since the first
# waits for that machine.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $set }}
  {{- include "redoubt.metadata" . | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {redoubt/shard: {{ $set }}}
{{- end }}
{{- end }}
